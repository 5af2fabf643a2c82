//! A deleted file of credentials withdraws them. Other changes that a file goes through do not.

use std::cell::Cell;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use crate::json_web_tokens::{self, signing_key, token_for};
use crate::support::{Authority, Gateway, HttpClient, new_token, wait_until};

/// How long a file must be deleted before that takes effect.
const DELAY: Duration = Duration::from_secs(10);

/// A Kubernetes volume with one file, which is a link through the link `..data`.
struct Volume {
    directory: tempfile::TempDir,
    version: Cell<u32>,
}

impl Volume {
    fn with(text: &str) -> Self {
        let volume = Self {
            directory: tempfile::tempdir().unwrap(),
            version: Cell::new(0),
        };
        volume.update(Some(text));
        symlink("..data/file", volume.path("file")).unwrap();
        volume
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn flag(&self, name: &str) -> String {
        format!("--{name}={}", self.path("file").display())
    }

    /// Swaps the links as the kubelet does. Without `text`, the new version lacks the file.
    fn update(&self, text: Option<&str>) {
        let old = self.version.replace(self.version.get() + 1);
        let new = format!("..{}", old + 1);
        fs::create_dir(self.path(&new)).unwrap();
        if let Some(text) = text {
            fs::write(self.path(&new).join("file"), text).unwrap();
        }
        symlink(new, self.path("..data_tmp")).unwrap();
        fs::rename(self.path("..data_tmp"), self.path("..data")).unwrap();
        let _ = fs::remove_dir_all(self.path(&format!("..{old}")));
    }

    /// Takes the file through its changes, while a caller that it admits sends requests.
    fn assert_only_deletion_withdraws(
        &self,
        gateway: &Gateway,
        mut is_admitted: impl FnMut() -> bool,
    ) {
        let text = fs::read_to_string(self.path("file")).unwrap();
        wait_until("the caller is admitted", &mut is_admitted);
        // Repeats a change, or nothing, until the gateway has logged these words once more.
        let mut until_logged = |words: &str, change: &dyn Fn()| {
            let count = || gateway.log().matches(words).count();
            let before = count();
            wait_until(words, || {
                change();
                assert!(is_admitted(), "{}", gateway.log());
                count() > before
            });
        };
        let same = format!("{text}\n");
        until_logged("loaded the", &|| self.update(Some(&same)));
        until_logged("cannot load", &|| self.update(Some("a typo")));
        self.update(None);
        until_logged("is deleted", &|| ());
        fs::create_dir(self.path("..data/file")).unwrap();
        until_logged("it is not a file", &|| ());

        let deleted = Instant::now();
        self.update(None);
        wait_until("the caller is refused", || !is_admitted());
        assert!(deleted.elapsed() >= DELAY);
        self.update(Some(&text));
        wait_until("the caller is admitted again", is_admitted);
    }
}

fn is_admitted(gateway: &Gateway, token: &str) -> bool {
    let headers = [("Authorization", &*format!("Bearer {token}"))];
    gateway.request("GET", "/locks/orders/1", &headers).status == 200
}

#[test]
fn a_deleted_tokens_file_withdraws_its_tokens() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("tokens.toml");
    let token = new_token(&file, "worker", "*:");
    let volume = Volume::with(&fs::read_to_string(file).unwrap());
    let gateway = Gateway::start(&["--node-timeout=5s", &volume.flag("tokens-file")]);
    volume.assert_only_deletion_withdraws(&gateway, || is_admitted(&gateway, &token));
}

#[test]
fn a_deleted_file_of_signing_keys_revokes_them() {
    let key = signing_key("1");
    let (volume, token) = (Volume::with(&key.jwks()), token_for(&key, "worker"));
    let gateway = json_web_tokens::start(volume.path("file").to_str().unwrap(), &[]);
    volume.assert_only_deletion_withdraws(&gateway, || is_admitted(&gateway, &token));
}

#[test]
fn a_deleted_client_ca_file_refuses_open_and_new_connections() {
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::new(directory.path(), "ours");
    let [own, shown] = ["localhost", "worker"].map(|name| authority.issue(&[name]));
    let volume = Volume::with(&fs::read_to_string(&authority.file).unwrap());
    let gateway = Gateway::start(&[
        "--node-timeout=5s",
        &format!("--tls-cert-file={}", own.certificate.display()),
        &format!("--tls-key-file={}", own.key.display()),
        &volume.flag("tls-client-ca-file"),
    ]);
    let connect = || HttpClient::over_tls(gateway.address(), authority.client(Some(&shown)));
    let is_served = |client: &mut HttpClient| {
        let response = client.request("GET", "/locks/a", &[]);
        response.is_ok_and(|response| response.status == 200)
    };
    let mut open = connect();
    volume.assert_only_deletion_withdraws(&gateway, || {
        is_served(&mut open) | is_served(&mut connect())
    });
}
