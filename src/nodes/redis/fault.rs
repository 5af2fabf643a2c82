//! Converts errors of the Redis client into faults. The messages contain neither the address of the
//! server nor anything that was sent.

use redis::RedisError;

use crate::nodes::Fault;

/// Substrings of the errors with which a server refuses a user or a password.
const WRONG_CREDENTIALS: [&str; 4] = [
    "NOAUTH",
    "WRONGPASS",
    "authentication failed",
    "without any password",
];

/// Substrings of error messages, with an explanation and advice for the operator. Older servers put
/// another error code before the error of a script, so a substring may match anywhere.
const EXPLANATIONS: [(&[&str], &str); 16] = [
    (
        &["NOAUTH"],
        "the node requires a password, but its address has none; write redis://:PASSWORD@HOST with the colon, or redis://USER:PASSWORD@HOST. A gateway reads addresses only at startup",
    ),
    (
        &WRONG_CREDENTIALS,
        "the node refuses the user or the password; check the credentials in its address, which a gateway reads only at startup",
    ),
    (
        &[
            "NOPERM",
            "can't run this command",
            "can't access",
            "ACL failure",
        ],
        "the node's user may not run a command that the gateway needs; allow what docs/how-to/nodes.md lists",
    ),
    (
        &[
            "unknown command",
            "Unknown Redis command",
            "Unknown command",
        ],
        "the node does not know a command that the gateway needs; do not rename or disable any",
    ),
    (
        &["not allowed from script"],
        "it does not let scripts run a command that the gateway needs, such as INFO; no setting changes that, so use another service, see docs/how-to/nodes.md#managed-redis",
    ),
    (
        &["MISCONF"],
        "it could not save its data and refuses to write; free up disk space, or set save \"\"",
    ),
    (
        &["NOREPLICAS"],
        "it has too few replicas and refuses to write; set min-replicas-to-write 0",
    ),
    (
        &["OOM"],
        "it is out of memory; raise its maxmemory, or keep other data elsewhere",
    ),
    (
        &["BUSY"],
        "another program's script blocks it; stop the script with SCRIPT KILL",
    ),
    (&["LOADING"], "it is still loading its data from disk; wait"),
    (
        &["READONLY", "MASTERDOWN"],
        "it is a replica; name an independent master",
    ),
    (
        &["max number of clients"],
        "it has reached its connection limit; raise its maxclients, or close other clients",
    ),
    (
        &["protected mode"],
        "it accepts only local connections; give it a password, or set protected-mode no",
    ),
    (
        &["peer certificate"],
        "its certificate is not accepted; renew it, or name its CA in node_tls_ca_file",
    ),
    (
        &["fatal alert"],
        "it does not accept the TLS connection; set node_tls_cert_file and node_tls_key_file, if it wants a certificate",
    ),
    (
        &["corrupt message"],
        "it does not speak TLS; write redis:// in its address instead of rediss://",
    ),
];
/// The maximum number of characters shown of a server's error message.
const MAX_MESSAGE_CHARS: usize = 200;

/// Describes why a server cannot be used.
pub(crate) fn connect_fault(error: RedisError) -> Fault {
    if error.is_connection_refusal() {
        Fault::NotSent("connection refused".into())
    } else if error.is_timeout() {
        Fault::NotSent("no response in time".into())
    } else if error.is_io_error() {
        let text = error.to_string();
        match explanation(&text) {
            // The server responded, but TLS failed.
            Some(_) => refusal(&text),
            None => Fault::NotSent(format!("cannot talk to the node: {text}")),
        }
    } else {
        refusal(&message(&error))
    }
}

/// Returns a refusal with an explanation, followed by the server's own error message.
pub(crate) fn refusal(message: &str) -> Fault {
    let explanation = explanation(message).unwrap_or("it refuses the gateway's commands");
    let text = format!("{explanation} ({message})");
    if WRONG_CREDENTIALS.iter().any(|word| message.contains(word)) {
        Fault::Unauthenticated(text)
    } else {
        Fault::Refused(text)
    }
}

fn explanation(message: &str) -> Option<&'static str> {
    let is_match = |(words, _): &&(&[&str], _)| words.iter().any(|word| message.contains(word));
    EXPLANATIONS
        .iter()
        .find(is_match)
        .map(|(_, explanation)| *explanation)
}

/// Describes why a call failed.
pub(crate) fn call_fault(error: RedisError) -> Fault {
    match error.code() {
        // With these codes the server refuses a call before it runs. Other errors may come from the
        // middle of the script.
        Some("LOADING" | "NOAUTH" | "BUSY" | "NOPERM") => connect_fault(error),
        _ => Fault::Lost(error.to_string()),
    }
}

/// Returns whether this is the error with which Redis 7.0 refuses a command inside a script. That
/// error does not name the command.
pub(crate) fn hides_the_command(reason: &str) -> bool {
    reason.contains("can't run this command")
}

pub(crate) fn is_out_of_memory(error: &RedisError) -> bool {
    message(error).contains("OOM")
}

/// Returns the server's error message. The error for an unknown command may quote its arguments,
/// which can include a password, so they are removed.
fn message(error: &RedisError) -> String {
    let code = error.code().unwrap_or(error.category());
    let detail = error.detail().unwrap_or_default();
    let message = format!("{code} {detail}");
    let message = message.split(", with args").next().unwrap_or_default();
    message.trim().chars().take(MAX_MESSAGE_CHARS).collect()
}
