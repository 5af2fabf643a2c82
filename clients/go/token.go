package redlockd

import (
	"context"
	"fmt"
	"os"
	"strings"
)

// isAnonymous returns whether the client has no credentials from which a gateway could take the
// owner label.
func (c *Client) isAnonymous() bool {
	// An HTTP client of the user may present a certificate.
	return c.HTTPClient == nil && c.TokenFunc == nil && c.tokenFile() == "" && os.Getenv("REDLOCKD_TOKEN") == ""
}

func (c *Client) tokenFile() string {
	if c.TokenFile != "" {
		return c.TokenFile
	}
	return os.Getenv("REDLOCKD_TOKEN_FILE")
}

// token returns the present API token, or "" if there is none.
func (c *Client) token(ctx context.Context) (string, error) {
	if c.TokenFunc != nil {
		return c.TokenFunc(ctx)
	}
	path := c.tokenFile()
	if path == "" {
		return clean(os.Getenv("REDLOCKD_TOKEN")), nil
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return "", fmt.Errorf("the token file cannot be read: %w", err)
	}
	token := clean(string(text))
	if token == "" {
		return "", fmt.Errorf("the token file %s is empty", path)
	}
	return token, nil
}

// clean removes white space, and the quotes that env files have around values.
func clean(token string) string {
	return strings.Trim(strings.TrimSpace(token), `"'`)
}
