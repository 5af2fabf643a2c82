//! HTTP clients of many languages acquire a lock, are refused, and release it. Each client is
//! called in the way that its users would try first.

use serde_json::Value;

use crate::support::{Gateway, LONG_TIMEOUTS, program, run};

/// Shell commands that send a request and print the response. `$1` is the method, `$2` the URL, and
/// `$3` a body, which may be empty.
const CLIENTS: [(&str, &str); 9] = [
    ("curl", r#"curl -s -X "$1" -d "$3" "$2""#),
    (
        "GNU wget",
        r#"wget -qO- --method "$1" --body-data "$3" "$2""#,
    ),
    // BusyBox wget supports only GET and POST.
    (
        "BusyBox wget",
        r#"[ "$1" = POST ] || action='&action=release'; busybox wget -qO- --post-data "$3" "$2$action""#,
    ),
    (
        "Python urllib",
        r#"python3 -c 'import sys, urllib.request as r
method, url, body = sys.argv[1:]
print(r.urlopen(r.Request(url, body.encode(), method=method)).read().decode())' "$@""#,
    ),
    (
        "Node.js fetch",
        r#"node -e 'const [method, url, body] = process.argv.slice(1);
fetch(url, { method, body }).then((answer) => answer.text()).then(console.log)' "$@""#,
    ),
    (
        "Perl HTTP::Tiny",
        r#"perl -MHTTP::Tiny -e 'print HTTP::Tiny->new->request($ARGV[0], $ARGV[1], { content => $ARGV[2] })->{content}' "$@""#,
    ),
    (
        "PHP file_get_contents",
        r#"php -r '[, $method, $url, $body] = $argv;
echo @file_get_contents($url, false, stream_context_create(["http" => ["method" => $method, "content" => $body]]));' "$@""#,
    ),
    (
        "Ruby Net::HTTP",
        r#"ruby -rnet/http -e 'method, url, body = ARGV; url = URI(url)
puts Net::HTTP.start(url.host, url.port) { |http| http.send_request(method, url.request_uri, body).body }' "$@""#,
    ),
    (
        "Bash",
        r#"address=${2#http://}; host=${address%%/*}
exec 3<>"/dev/tcp/${host%:*}/${host#*:}"
printf '%s /%s HTTP/1.0\r\nContent-Length: %s\r\n\r\n%s' "$1" "${address#*/}" "${#3}" "$3" >&3
sed '1,/^\r$/d' <&3"#,
    ),
];

#[test]
fn clients_of_many_languages_acquire_and_release_a_lock() {
    let gateway = Gateway::start(LONG_TIMEOUTS);
    let url = format!("{}/locks/shared?", gateway.url());
    for (name, command) in CLIENTS {
        let ask = |method: &str, url: &str, body: &str| {
            let mut shell = program("bash", &std::env::temp_dir());
            run(shell.args(["-c", command, name, method, url, body])).stdout
        };
        let answer = ask("POST", &url, "ttl=20s");
        let grant: Value =
            serde_json::from_str(&answer).unwrap_or_else(|_| panic!("{name}: {answer}"));
        assert_eq!(grant["ttl_ms"], 20_000, "{name}");
        // Some clients do not print the body of an error response.
        let refused = ask("POST", &url, "ttl=20s");
        assert!(!refused.contains("\"lease_id\":"), "{name}: {refused}");
        let release = format!("{url}lease_id={}", grant["lease_id"].as_str().unwrap());
        assert!(
            ask("DELETE", &release, "").contains("\"released\":true"),
            "{name}"
        );
    }
}
