//! I35: a copy starts only if its target then still has the free space that a node needs.

use huntlog_node::limits::DISK_SPARE_BYTES_MIN;

/// Checks the start of a copy of at least `bytes` to `target`, whose disk has `free_bytes`.
pub(in crate::sim) fn fits(target: u64, bytes: u64, free_bytes: u64) -> Result<(), String> {
    let room = free_bytes.saturating_sub(DISK_SPARE_BYTES_MIN);
    if bytes > room {
        return Err(format!(
            "I35: a copy of at least {bytes} bytes starts on node {target}, which has room for {room}"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fits_rejects_a_copy_into_the_reserve() {
        assert_eq!(fits(1, 100, DISK_SPARE_BYTES_MIN + 100), Ok(()));
        assert!(fits(1, 101, DISK_SPARE_BYTES_MIN + 100).is_err());
        assert!(fits(1, 1, DISK_SPARE_BYTES_MIN - 1).is_err());
    }
}
