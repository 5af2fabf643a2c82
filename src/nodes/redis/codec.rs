//! Encodes a batch of commands as one `EVALSHA` call, and decodes its reply. `scripts/batch.lua` is
//! the other side.

use std::borrow::Cow;
use std::collections::HashSet;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use redis::{Cmd, RedisWrite, Value};

use super::answers::*;
use super::script::{self, HIGH_WATER, MARKER};
use crate::protocol::node::{
    Acquire, Agreement, BatchReply, Command, Epoch, LockRecord, Page, Record, Reply,
};
use crate::protocol::{
    Abstention, AcquireVote, Answer, Ballot, ExtendVote, Holder, HolderLabels, InspectVote,
    LeaseCopy, LeaseHash, LockKey, Mode, PrepareVote, ReleaseVote, RestoreVote, Slot, Slots,
};

/// The script that votes, with the settings of this gateway.
pub(crate) struct VotingScript {
    pub text: String,
    pub sha: String,
    lock_prefix: String,
}

/// The error for a reply that the voting script cannot have sent.
#[derive(Debug)]
pub(crate) struct Unreadable;

/// A command, encoded as arguments of the script.
struct Line<'a> {
    name: &'static str,
    key: Option<&'a LockKey>,
    arguments: Vec<String>,
}

/// The details that follow the letters in a reply, in the order of the commands.
type Details = std::vec::IntoIter<Value>;

impl VotingScript {
    pub(crate) fn new(agreement: &Agreement, lock_prefix: &str) -> Self {
        let text = script::join(agreement, lock_prefix);
        Self {
            sha: redis::Script::new(&text).get_hash().to_owned(),
            text,
            lock_prefix: lock_prefix.to_owned(),
        }
    }

    pub(crate) fn encode(&self, epoch: &Epoch, commands: &[Arc<Command>]) -> Cmd {
        // Preallocate enough for most commands, because reallocating takes longer than encoding.
        let parts = 1 + commands.len();
        let mut call = Cmd::with_capacity(8 * parts, 256 * parts);
        call.arg("EVALSHA").arg(&self.sha).arg(1 + parts);
        call.arg(MARKER).arg(HIGH_WATER);
        for command in commands {
            match command.key() {
                Some(key) => call.write_arg_fmt(format_args!("{}{key}", self.lock_prefix)),
                None => drop(call.arg(MARKER)),
            }
        }
        call.arg(&*epoch.text).arg(epoch.ready_at_ms);
        let lines: Vec<_> = commands.iter().map(|command| self.line(command)).collect();
        for run in runs(&lines) {
            call.arg(run[0].name).arg(run.len());
            call.arg(run[0].arguments.len());
            for argument in run.iter().flat_map(|line| &line.arguments) {
                call.arg(argument);
            }
        }
        call
    }

    /// Encodes an empty batch with the text of the script, which the server then caches. The batch
    /// has no epoch, so it changes nothing.
    pub(crate) fn encode_with_text(&self) -> Cmd {
        let mut call = redis::cmd("EVAL");
        call.arg(&self.text).arg(2).arg(MARKER).arg(HIGH_WATER);
        call.arg("").arg(0);
        call
    }

    /// Encodes a command as the name of its Lua function, its key and its other arguments.
    fn line<'a>(&self, command: &'a Command) -> Line<'a> {
        let arguments = match command {
            Command::Acquire(acquire) => acquire_arguments(acquire),
            Command::Extend {
                lease,
                members,
                ttl,
                metadata,
                ..
            } => {
                let mut arguments = vec![lease.to_string(), millis(*ttl)];
                if metadata.is_some() || !members.is_empty() {
                    arguments.push(lines(members));
                }
                arguments.extend(metadata.as_ref().map(ToString::to_string));
                arguments
            }
            Command::Release {
                lease,
                members,
                up_to,
                ..
            } => {
                let lease = lease.map(|lease| lease.to_string());
                let mut arguments = vec![lease.unwrap_or_default(), digits(*up_to)];
                if !members.is_empty() {
                    arguments.push(lines(members));
                }
                arguments
            }
            Command::Cancel {
                lease,
                attempt,
                up_to,
                ..
            } => vec![lease.to_string(), attempt.to_string(), digits(*up_to)],
            Command::Inspect { .. } => Vec::new(),
            Command::View { keys } | Command::Has { keys } => {
                let others = keys.iter().skip(1);
                others
                    .map(|key| [&self.lock_prefix, key.as_str()].concat())
                    .collect()
            }
            Command::Prepare { lease, ballot, .. } => vec![lease.to_string(), digits(*ballot)],
            Command::Restore {
                lease,
                copy,
                ballot,
                ..
            } => [digits(*ballot)]
                .into_iter()
                .chain(copy_arguments(*lease, copy))
                .collect(),
            Command::Learn {
                ready_at_ms,
                leases,
                ..
            } => {
                let copies = leases.iter();
                let copies = copies.flat_map(|(lease, copy)| copy_arguments(*lease, copy));
                [ready_at_ms.to_string()]
                    .into_iter()
                    .chain(copies)
                    .collect()
            }
            Command::Rejoin { ready_at_ms } => vec![ready_at_ms.to_string()],
            Command::Scan {
                prefix,
                cursor,
                limit,
                ..
            } => {
                let cursor = if cursor.is_empty() { "0" } else { cursor };
                let pattern = glob(&self.lock_prefix, prefix);
                vec![cursor.to_owned(), pattern, limit.to_string()]
            }
        };
        Line {
            name: match command {
                Command::Scan {
                    in_quarantine: true,
                    ..
                } => "scan_old",
                _ => command.as_str(),
            },
            key: command.key(),
            arguments,
        }
    }

    /// Decodes the reply to [`VotingScript::encode`] of the same `commands`.
    pub(crate) fn decode(
        &self,
        reply: Value,
        commands: &[Arc<Command>],
    ) -> Result<BatchReply, Unreadable> {
        let Value::Array(parts) = reply else {
            return Err(Unreadable);
        };
        let mut details = parts.into_iter();
        let (Some(Value::Int(now_us)), Some(Value::BulkString(letters))) =
            (details.next(), details.next())
        else {
            return Err(Unreadable);
        };
        if letters.len() != commands.len() {
            return Err(Unreadable);
        }
        let now_us = now_us as u64;
        let mut answers = Vec::with_capacity(commands.len());
        for (command, letter) in commands.iter().zip(letters) {
            answers.push(self.decode_answer(command, letter, now_us / 1000, &mut details)?);
        }
        if details.next().is_some() {
            return Err(Unreadable);
        }
        Ok(BatchReply { now_us, answers })
    }

    /// Decodes the result of one command. Some letters consume an item of `details`.
    fn decode_answer(
        &self,
        command: &Command,
        letter: u8,
        now_ms: u64,
        details: &mut Details,
    ) -> Result<Answer<Reply>, Unreadable> {
        let abstention = match letter {
            OTHER_EPOCH => Abstention::Epoch,
            CLOCK_BACK => Abstention::ClockBack,
            QUARANTINED => Abstention::Quarantined {
                left: Duration::from_millis(parse(&next_string(details)?)?),
            },
            FAILED => Abstention::Failed(next_string(details)?),
            _ => {
                let reply = match command {
                    Command::Acquire(_) => Reply::Acquire(decode_acquire(letter, details)?),
                    Command::Extend { .. } => Reply::Extend(decode_extend(letter, details)?),
                    Command::Release { .. } => Reply::Release(decode_release(letter, details)?),
                    Command::Cancel { .. } => Reply::Cancel {
                        freed: letter == FREED,
                    },
                    Command::Inspect { .. } => {
                        Reply::Inspect(decode_inspect(letter, details, now_ms)?)
                    }
                    Command::View { .. } => Reply::Views(decode_views(letter, details, now_ms)?),
                    Command::Has { .. } => {
                        let letters = next_string(details)?;
                        Reply::Has(letters.bytes().map(|letter| letter == HELD).collect())
                    }
                    Command::Prepare { .. } => Reply::Prepare(decode_prepare(letter, details)?),
                    Command::Restore { .. } => Reply::Restore(if letter == RESTORED {
                        RestoreVote::Restored
                    } else {
                        RestoreVote::Refused
                    }),
                    Command::Learn { .. } => Reply::Learn {
                        learned: letter == DONE,
                    },
                    Command::Rejoin { .. } => Reply::Rejoin {
                        votes: letter == DONE,
                    },
                    Command::Scan { .. } => Reply::Page(self.decode_scan(letter, details)?),
                };
                return Ok(Ok(reply));
            }
        };
        Ok(Err(abstention))
    }

    fn decode_scan(&self, letter: u8, details: &mut Details) -> Result<Page, Unreadable> {
        let (PAGE, Some(Value::Array(fields))) = (letter, details.next()) else {
            return Err(Unreadable);
        };
        let [cursor, Value::Array(names)] = &fields[..] else {
            return Err(Unreadable);
        };
        let name =
            |key: &Value| LockKey::stored(borrowed_text(key).strip_prefix(&self.lock_prefix)?).ok();
        Ok(Page {
            keys: names.iter().filter_map(name).collect(),
            next: Some(text(cursor)).filter(|cursor| cursor != "0"),
        })
    }
}

fn decode_acquire(letter: u8, details: &mut Details) -> Result<AcquireVote, Unreadable> {
    Ok(match letter {
        ACCEPTED => AcquireVote::Accepted,
        MINE => {
            let [ballot, left_ms, slot, labels] = next_fields(details)?;
            AcquireVote::Mine {
                ballot: parse_ballot(&ballot)?,
                left: Duration::from_millis(parse(&left_ms)?),
                slot: parse(&slot)?,
                owner: HolderLabels::parse(&labels).owner,
            }
        }
        BUSY => AcquireVote::Busy(Held::next(details)?.holder()),
        HELD_BACK => AcquireVote::Busy(Holder::held_back(Duration::from_millis(parse(
            &next_string(details)?,
        )?))),
        STALE => AcquireVote::Stale {
            floor: parse_ballot(&next_string(details)?)?,
        },
        AHEAD => AcquireVote::Ahead,
        TAKEN => {
            let held = Held::next(details)?;
            AcquireVote::Taken {
                slots: taken_slots(&held.reason),
                holder: held.holder(),
            }
        }
        OTHER_LIMIT => {
            let held = Held::next(details)?;
            AcquireVote::OtherLimit {
                limit: parse(&held.reason)?,
                holder: held.holder(),
            }
        }
        NAMESAKE => AcquireVote::Namesake(Held::next(details)?.holder()),
        CROWDED => AcquireVote::Crowded(Held::next(details)?.holder()),
        _ => return Err(Unreadable),
    })
}

/// Reads a digit for each slot, which is 1 if the slot is taken.
fn taken_slots(digits: &str) -> Slots {
    let slots = digits.bytes().zip(1..);
    let taken = slots.filter_map(|(digit, slot)| (digit == b'1').then_some(slot));
    taken.collect()
}

fn decode_extend(letter: u8, details: &mut Details) -> Result<ExtendVote, Unreadable> {
    Ok(match letter {
        GONE => ExtendVote::Gone,
        EXTENDED => {
            let [ballot, left_ms] = next_fields(details)?;
            ExtendVote::Extended {
                ballot: parse_ballot(&ballot)?,
                left: Duration::from_millis(parse(&left_ms)?),
            }
        }
        HELD_BY_OTHER => ExtendVote::HeldByOther,
        _ => return Err(Unreadable),
    })
}

fn decode_release(letter: u8, details: &mut Details) -> Result<ReleaseVote, Unreadable> {
    Ok(match letter {
        NOT_HELD => ReleaseVote::NotHeld,
        FREED => ReleaseVote::Freed,
        HELD_BY_OTHER => ReleaseVote::HeldByOther,
        NEWER => ReleaseVote::Newer {
            ballot: parse_ballot(&next_string(details)?)?,
        },
        _ => return Err(Unreadable),
    })
}

fn decode_inspect(
    letter: u8,
    details: &mut Details,
    now_ms: u64,
) -> Result<InspectVote, Unreadable> {
    match letter {
        FREE => Ok(InspectVote::Free),
        HELD => Ok(Held::next(details)?.inspect(now_ms)),
        _ => Err(Unreadable),
    }
}

/// Decodes the reply to a view: the time left of each lock (-2 if it is free), and the records.
fn decode_views(
    letter: u8,
    details: &mut Details,
    now_ms: u64,
) -> Result<Vec<InspectVote>, Unreadable> {
    let (VIEWS, Some(Value::Array(fields))) = (letter, details.next()) else {
        return Err(Unreadable);
    };
    let [Value::Array(lefts), Value::Array(records)] = &fields[..] else {
        return Err(Unreadable);
    };
    let view = |(left, record): (&Value, &Value)| match left {
        Value::Int(-2) => Ok(InspectVote::Free),
        Value::Int(left_ms) => Ok(Held::new(*left_ms, borrowed_text(record)).inspect(now_ms)),
        _ => Err(Unreadable),
    };
    lefts.iter().zip(records).map(view).collect()
}

/// Decodes `{left, record, slot, limit}`, where the limit is encoded as by [`limit`].
fn decode_prepare(letter: u8, details: &mut Details) -> Result<PrepareVote, Unreadable> {
    match letter {
        NOT_HELD => return Ok(PrepareVote::NotHeld),
        NOT_SHOWN => return Ok(PrepareVote::NotShown),
        HELD => {}
        _ => return Err(Unreadable),
    }
    let [left_ms, record, slot, limit] = next_fields(details)?;
    let record = LockRecord::parse(&record).ok_or(Unreadable)?;
    let mode = match &*limit {
        "" => Mode::Exclusive,
        "0" => Mode::Shared,
        limit => Mode::Slot(Slot {
            number: parse(&slot)?,
            limit: parse(limit)?,
        }),
    };
    let left = Duration::from_millis(parse(&left_ms)?);
    Ok(PrepareVote::Held(LeaseCopy::of(record, mode, left)))
}

/// The record of a held lock in a reply, as `{left, record, is_shared, member, reason}`. The last
/// three may be missing.
#[derive(Default)]
struct Held<'a> {
    /// The time until the record expires. `None` if it never does, because another program wrote
    /// it.
    left: Option<Duration>,
    record: Cow<'a, str>,
    is_shared: bool,
    /// The 1-based index of the lock in a set, or 0 if there is none.
    member: usize,
    /// A digit for each slot, or the number of slots.
    reason: String,
}

impl<'a> Held<'a> {
    fn new(left_ms: i64, record: Cow<'a, str>) -> Self {
        Self {
            left: u64::try_from(left_ms).ok().map(Duration::from_millis),
            record,
            ..Self::default()
        }
    }

    fn next(details: &mut Details) -> Result<Self, Unreadable> {
        let Some(Value::Array(fields)) = details.next() else {
            return Err(Unreadable);
        };
        let [Value::Int(left_ms), record, others @ ..] = &fields[..] else {
            return Err(Unreadable);
        };
        let field = |at: usize| others.get(at).map(text).unwrap_or_default();
        Ok(Self {
            is_shared: field(0) == "1",
            member: field(1).parse().unwrap_or_default(),
            reason: field(2),
            ..Self::new(*left_ms, text(record).into())
        })
    }

    fn inspect(&self, now_ms: u64) -> InspectVote {
        match Record::parse(&self.record) {
            Some(record) => record.inspect(self.left, now_ms),
            None => InspectVote::Held {
                lease: None,
                holder: self.holder(),
                members: [].into(),
            },
        }
    }

    fn holder(&self) -> Holder {
        let record = LockRecord::parse(&self.record);
        let holder = record.map(|record| record.holder(self.left));
        Holder {
            left: self.left,
            is_shared: self.is_shared,
            member: self.member.checked_sub(1),
            ..holder.unwrap_or_default()
        }
    }
}

/// Converts a Redis string or integer to a `String`. A value that is not UTF-8, which another
/// program may have written, becomes empty.
fn text(value: &Value) -> String {
    borrowed_text(value).into_owned()
}

fn borrowed_text(value: &Value) -> Cow<'_, str> {
    match value {
        Value::Int(number) => number.to_string().into(),
        Value::BulkString(bytes) => std::str::from_utf8(bytes).unwrap_or_default().into(),
        Value::SimpleString(text) => text.into(),
        _ => "".into(),
    }
}

fn next_string(details: &mut Details) -> Result<String, Unreadable> {
    details.next().as_ref().map(text).ok_or(Unreadable)
}

fn parse<T: FromStr>(text: &str) -> Result<T, Unreadable> {
    text.parse().map_err(|_| Unreadable)
}

fn parse_ballot(text: &str) -> Result<Ballot, Unreadable> {
    parse(text).map(Ballot::from_micros)
}

/// Takes the next detail, which must be an array of `N` fields, and returns the fields as strings.
fn next_fields<const N: usize>(details: &mut Details) -> Result<[String; N], Unreadable> {
    let Some(Value::Array(fields)) = details.next() else {
        return Err(Unreadable);
    };
    let fields: Vec<_> = fields.iter().map(text).collect();
    fields.try_into().map_err(|_| Unreadable)
}

/// Splits a batch into runs of commands with the same name and number of arguments. No lock appears
/// twice in a run of releases, because the script reads all locks of such a run before it removes
/// any.
fn runs<'a, 'b>(lines: &'b [Line<'a>]) -> Vec<&'b [Line<'a>]> {
    let mut runs = Vec::new();
    let is_alike = |line: &Line, next: &Line| {
        line.name == next.name && line.arguments.len() == next.arguments.len()
    };
    for run in lines.chunk_by(is_alike) {
        let mut start = 0;
        let mut released = HashSet::new();
        for (at, line) in run.iter().enumerate() {
            if line.name == "release" && !released.insert(line.key) {
                runs.push(&run[start..at]);
                start = at;
                released = HashSet::from([line.key]);
            }
        }
        runs.push(&run[start..]);
    }
    runs
}

fn acquire_arguments(acquire: &Acquire) -> Vec<String> {
    let record = acquire.record(Arc::clone(&acquire.members)).to_string();
    let mut arguments = vec![record, millis(acquire.ttl)];
    if !acquire.is_simple() {
        arguments.extend([
            acquire.over.map(digits).unwrap_or_default(),
            millis(acquire.holds_back),
            acquire.mode.slot().to_string(),
            limit(acquire.mode),
        ]);
    }
    arguments
}

/// Returns the record of a copied lease, its time left, its slot and its limit.
pub(super) fn copy_arguments(lease: LeaseHash, copy: &LeaseCopy) -> [String; 4] {
    let record = copy.record(lease).to_string();
    let slot = copy.mode.slot().to_string();
    [record, millis(copy.left), slot, limit(copy.mode)]
}

/// Encodes a mode: the number of slots for a semaphore, 0 for a shared lock, and an empty string
/// for an exclusive lock.
fn limit(mode: Mode) -> String {
    match mode {
        Mode::Exclusive => String::new(),
        Mode::Shared | Mode::Slot(_) => mode.limit().to_string(),
    }
}

/// Encodes the locks of a set in the format of its record.
fn lines(members: &[LockKey]) -> String {
    members
        .iter()
        .flat_map(|member| ["\n", member.as_str()])
        .collect()
}

/// Encodes a ballot in the format of a record. Padded to 16 digits, ballots have the same order as
/// strings and as numbers.
fn digits(ballot: Ballot) -> String {
    format!("{ballot:016}")
}

fn millis(duration: Duration) -> String {
    duration.as_millis().to_string()
}

/// Returns a `SCAN` pattern that matches the Redis keys of the locks under `prefix`.
pub(super) fn glob(lock_prefix: &str, prefix: &str) -> String {
    let mut pattern = String::new();
    for c in lock_prefix.chars().chain(prefix.chars()) {
        if "*?[]^-\\".contains(c) {
            pattern.push('\\');
        }
        pattern.push(c);
    }
    pattern.push('*');
    pattern
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn special_characters_of_a_prefix_are_escaped() {
        assert_eq!(
            glob("redlockd:lock:", "a*[b]?\\"),
            "redlockd:lock:a\\*\\[b\\]\\?\\\\*"
        );
    }
}
