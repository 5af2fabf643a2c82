//! Runs `docs/how-to/production.md`, with local directories standing in for the three machines.

use std::fs;
use std::path::Path;
use std::process::Command;

use regex::Regex;

use super::documents::Session;
use crate::support::{machine_to_itself, run};

/// Shell stubs for the commands that need a real machine. `$ROOT` is the machine's directory.
const COMMANDS: &str = r#"
export HOME=$ROOT/home
sudo() { "$@"; }
apt() { :; }
scp() { cp -r "$2" "$MACHINES/${3//[^0-9]/}/home/"; }
systemctl() {
    case "$*" in
    *redis-server)
        [ ! -e "$ROOT/redis" ] || { kill "$(cat "$ROOT/redis")"; wait "$(cat "$ROOT/redis")" || true; }
        redis-server /etc/redis/redis.conf >"$ROOT/redis.log" &
        echo $! >"$ROOT/redis"
        until redis-cli -h "$ADDRESS" ping; do sleep 0.1; done
        ;;
    *redlockd)
        [ ! -e "$ROOT/gateway" ] || { kill "$(cat "$ROOT/gateway")"; wait "$(cat "$ROOT/gateway")"; }
        (set -a; . /etc/redlockd/environment; exec redlockd --config /etc/redlockd/redlockd.toml 2>"$ROOT/log") &
        echo $! >"$ROOT/gateway"
        ;;
    esac
}
"#;

/// Starts a shell on the simulated machine with this address. The digits of the address are the
/// name of its directory.
fn machine(machines: &Path, address: &str) -> Session {
    let name = address.replace(|c: char| !c.is_ascii_digit(), "");
    let root = machines.join(&name);
    for folder in [
        "home",
        "etc/chrony/conf.d",
        "etc/redis",
        "etc/redlockd",
        "var/lib/redis",
    ] {
        fs::create_dir_all(root.join(folder)).unwrap();
    }
    let root = root.to_str().unwrap();
    let real = [
        ("10.0.0.", "127.1.0.".to_owned()),
        ("/etc/", format!("{root}/etc/")),
        ("/var/", format!("{root}/var/")),
        (
            "/run/credentials/redlockd.service/",
            format!("{root}/etc/redlockd/"),
        ),
        ("ADDRESS=10.0.0.1\n", format!("ADDRESS={address}\n")),
    ];
    let real = real.map(|(documented, real)| (documented.to_owned(), real));
    let mut session = Session::open(real.into());
    let machines = machines.display();
    session
        .must_succeed(&format!(
            "export ROOT={root} MACHINES={machines}\n{COMMANDS}\ncd $HOME"
        ))
        .unwrap();
    session
}

#[test]
fn three_machines_can_be_set_up_by_pasting_the_commands_of_the_guide() {
    let _machine = machine_to_itself();
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/how-to/production.md");
    let page = fs::read_to_string(page).unwrap();
    let directory = tempfile::tempdir().unwrap();
    let machines = directory.path();
    let mut servers =
        ["127.1.0.1", "127.1.0.2", "127.1.0.3"].map(|address| machine(machines, address));
    let mut client = machine(machines, "127.1.0.4");
    let blocks =
        Regex::new(r"(?ms)^On (the first|each|the) machine(?:[^\n]*):\n\n```bash\n(.*?)^```$")
            .unwrap();
    let mut count = 0;
    for (_, [place, block]) in blocks
        .captures_iter(&page)
        .map(|captures| captures.extract())
    {
        count += 1;
        let places = match place {
            "the first" => &mut servers[..1],
            "each" => &mut servers[..],
            _ => {
                // The operator gives the client its token.
                let files = ["tls.crt", "shop.token"]
                    .map(|file| machines.join("127101/home/locks").join(file));
                let home = machines.join("127104/home");
                run(Command::new("cp").args(files).arg(home)).ok();
                std::slice::from_mut(&mut client)
            }
        };
        for session in places {
            session
                .must_succeed(block)
                .unwrap_or_else(|problem| panic!("{block}\n{problem}"));
        }
    }
    assert_eq!((count, page.matches("```bash").count()), (13, 13));
}
