//! Revocation lists in the client CA file, as `openssl ca` writes them.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::support::{
    Authority, CertificateFiles, Gateway, HttpClient, assert_contains, eventually, redlockd, run,
};

/// Defines `ca NAME [ISSUER]`, `client NAME ISSUER` and `revoke NAME ISSUER [OPTION...]`, which prints
/// a list. Each CA counts its serial numbers from 1, and all roots have the same name and number.
const OPENSSL: &str = r#"
new() { openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -config /dev/null "$@"; }
issue() {
    name=$1 issuer=$2; shift 2; echo >>$issuer.count
    new -subj /CN=$name -keyout $name.key -out $name.crt -CA $issuer.crt -CAkey $issuer.key \
        -set_serial $(wc -l <$issuer.count) -addext authorityKeyIdentifier=keyid "$@"
}
ca() {
    set -- $1 "${2-}" -addext basicConstraints=CA:TRUE -addext keyUsage=keyCertSign,cRLSign
    if [ "$2" ]; then issue "$@"; else name=$1; shift 2; new -subj /CN=root -keyout $name.key -out $name.crt -set_serial 1 "$@"; fi
}
client() { issue $1 $2 -addext subjectAltName=DNS:$1; cat $2.crt >>$1.crt; }
revoke() {
    printf '[ca]\ndefault_ca=ca\ndatabase=index\ndefault_md=sha256\ndefault_crl_days=1\n[v2]\nauthorityKeyIdentifier=keyid\n' >ca.conf
    : >index; name=$1 ca="openssl ca -config ca.conf -cert $2.crt -keyfile $2.key"; shift 2
    $ca -revoke $name.crt >&2; $ca -gencrl "$@"
}
"#;

fn openssl(directory: &Path, script: &str) {
    let mut shell = Command::new("sh");
    run(shell
        .current_dir(directory)
        .args(["-ec", &format!("{OPENSSL}{script}")]))
    .ok();
}

#[test]
fn a_revoked_client_is_refused_on_open_and_new_connections_and_no_other_is() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let change = |script: &str| openssl(directory.path(), script);
    change(
        "ca root; client first root; client second root; ca middle root; client third middle
        client healthy root; ca rotated; client one rotated; client two rotated
        client pinned root; cat root.crt rotated.crt pinned.crt >trusted.pem",
    );
    let authority = Authority::new(directory.path(), "server");
    let own = authority.issue(&["localhost"]);
    let flags = [
        format!("--tls-cert-file={}", own.certificate.display()),
        format!("--tls-key-file={}", own.key.display()),
        format!("--tls-client-ca-file={}", path("trusted.pem").display()),
        "--node-timeout=5s".to_owned(),
    ];
    let gateway = Gateway::start(&flags.each_ref().map(String::as_str));
    let connect = |name: &str| {
        let [certificate, key] = ["crt", "key"].map(|kind| path(&format!("{name}.{kind}")));
        let shown = CertificateFiles { certificate, key };
        HttpClient::over_tls(gateway.address(), authority.client(Some(&shown)))
    };
    let mut healthy = connect("healthy");
    let outdated = "-crl_lastupdate 20200101000000Z -crl_nextupdate 20200102000000Z";
    let mut revoked = Vec::new();
    for (client, list) in [
        // The certificate `two` has the same issuer name and serial number, but another key id.
        ("second", "second root -crlexts v2".to_owned()),
        ("third", format!("middle root -crlexts v2 {outdated}")),
        ("pinned", "pinned root".to_owned()),
        // Version 1, with the serial number of the root itself.
        ("first", "first root".to_owned()),
    ] {
        let mut open = connect(client);
        open.get("/locks/a").ok();
        change(&format!("revoke {list} >list; cat list >>trusted.pem"));
        let refusal = eventually("the gateway has read the list", || {
            Some(open.get("/locks/a")).filter(|response| response.status != 200)
        });
        refusal.assert_problem(401, "unauthorized");
        refusal.assert_detail("revoked", client);
        revoked.push(client);
        for client in &revoked {
            assert!(
                connect(client).request("GET", "/locks/a", &[]).is_err(),
                "{client}"
            );
        }
        healthy.get("/locks/a").ok();
        connect("two").get("/locks/a").ok();
    }

    let damaged = "-----BEGIN X509 CRL-----\nAAAA\n-----END X509 CRL-----\n";
    let text = fs::read_to_string(path("trusted.pem")).unwrap();
    fs::write(path("trusted.pem"), text + damaged).unwrap();
    let config = run(redlockd(directory.path()).arg("config").args(&flags));
    assert_contains(&config.stderr, "a revocation list in it is damaged");
}
