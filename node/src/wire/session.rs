//! Opening a session, and the name of a batch: its session or its idempotency key.

use huntlog_machine::{EncodedCommand, Layout, encode_reopen_session};
use huntlog_proto::v1;

use super::faults::{Faults, InvalidRequest};
use crate::limits;

/// Checks the session id of a batch before the batch is forwarded to another node.
pub(crate) fn session_id(batch: &v1::Batch) -> Result<(), InvalidRequest> {
    let mut faults = Faults::default();
    if batch.idempotency_key.is_empty() {
        check_session(&batch.session, &mut faults);
    }
    faults.finish(())
}

pub(super) fn check_session(session: &str, faults: &mut Faults) {
    let missing = "an id is needed, unless the field batch.idempotency_key is set";
    match session {
        "" => faults.add("batch.session", missing),
        _ => faults.id(session, "batch.session"),
    }
}

/// Checks a batch that has an idempotency key.
pub(crate) fn check_keyed(batch: &v1::Batch, layout: &Layout) -> Result<(), InvalidRequest> {
    let mut faults = Faults::default();
    let (key, path) = (&batch.idempotency_key, "batch.idempotency_key");
    if key.is_empty() {
        return Err(InvalidRequest::of_field(
            "batch.idempotency_window",
            "only a batch with an idempotency key has a window",
        ));
    }
    if v1::IdempotencyWindow::try_from(batch.idempotency_window).is_err() {
        faults.add(
            "batch.idempotency_window",
            "this release knows no such window",
        );
    }
    faults.bytes(key.len(), limits::IDEMPOTENCY_KEY_BYTES_MAX, path);
    if key.contains(char::is_control) {
        faults.add(path, "control characters are not allowed");
    }
    if !batch.session.is_empty()
        || batch.epoch != 0
        || batch.sequence != 0
        || !batch.acks.is_empty()
    {
        faults.add(
            path,
            "a batch with a key has no `session`, `epoch`, `sequence` or `acks`",
        );
    }
    let events = batch.events.iter().take(limits::BATCH_EVENTS_MAX);
    let expected = batch
        .expected_revisions
        .iter()
        .take(limits::BATCH_EXPECTED_REVISIONS_MAX);
    let hunts = events.map(|it| &it.hunt).chain(expected.map(|it| &it.hunt));
    let mut hunts = hunts.filter(|it| (1..=limits::ID_BYTES_MAX).contains(&it.len()));
    if let Some(first) = hunts.next()
        && let Some(other) =
            hunts.find(|it| *it != first && layout.partition_of(it) != layout.partition_of(first))
    {
        faults.add(
            "batch.events",
            format!("the hunts `{first}` and `{other}` are in different partitions; send a batch for each"),
        );
    }
    faults.finish(())
}

pub(crate) fn open_session_command(
    request: &v1::OpenSessionRequest,
) -> Result<EncodedCommand, InvalidRequest> {
    let mut faults = Faults::default();
    faults.id(&request.session, "session");
    let (min, max) = (
        limits::SESSION_NONCE_BYTES_MIN,
        limits::SESSION_NONCE_BYTES_MAX,
    );
    if !(min..=max).contains(&request.nonce.len()) {
        faults.add(
            "nonce",
            format!(
                "{} bytes are given, {min} to {max} are needed; make it at random, and keep it when the request is retried",
                request.nonce.len()
            ),
        );
    }
    faults.finish(())?;
    let v1::OpenSessionRequest { session, nonce, .. } = request;
    Ok(encode_reopen_session(session, nonce, request.epoch).with_fingerprint(request.fingerprint))
}

#[cfg(test)]
mod tests {
    use huntlog_machine::CommandRef;

    use super::*;

    fn request(session: &str, nonce_bytes: usize) -> v1::OpenSessionRequest {
        v1::OpenSessionRequest {
            partition: 0,
            session: session.to_owned(),
            nonce: vec![7; nonce_bytes].into(),
            epoch: 0,
            fingerprint: 0,
        }
    }

    #[test]
    fn a_valid_request_becomes_its_command() {
        let request = v1::OpenSessionRequest {
            epoch: 41,
            ..request("game-1", 16)
        };
        let command = open_session_command(&request).expect("valid");
        match CommandRef::decode(command.bytes()) {
            Ok(CommandRef::OpenSession {
                name, nonce, epoch, ..
            }) => {
                assert_eq!((name, nonce, epoch), ("game-1", &[7; 16][..], 41));
            }
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_batch_without_a_name_is_told_where_the_key_belongs() {
        let batch = v1::Batch::default();
        let on_follower = session_id(&batch).expect_err("no name");
        let on_leader = crate::wire::batch_command(batch).expect_err("no name");
        for error in [on_follower, on_leader] {
            assert!(error.0[0].message.contains("batch.idempotency_key"));
        }
    }

    #[test]
    fn every_fault_is_named() {
        let error = open_session_command(&request("", 7)).expect_err("both are wrong");
        let paths: Vec<_> = error.0.iter().map(|fault| fault.path.as_str()).collect();
        assert_eq!(paths, ["session", "nonce"]);
        assert!(open_session_command(&request("s", 65)).is_err());
        assert!(open_session_command(&request("s", 8)).is_ok());
        assert!(open_session_command(&request("s", 64)).is_ok());
    }
}
