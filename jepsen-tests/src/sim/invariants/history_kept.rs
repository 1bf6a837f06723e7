//! I34: a move leaves a partition with no less history than its responding replicas hold.

/// A node, and the bytes of log that it retains; `None` for all.
type Retaining = (u64, Option<u64>);

/// Checks that one of the `heirs` of the replica on `source` has as long a retention.
pub(in crate::sim) fn keeps_as_long(source: Retaining, heirs: &[Retaining]) -> Result<(), String> {
    let bytes = |(_, retention): &Retaining| retention.unwrap_or(u64::MAX);
    if heirs.iter().all(|heir| bytes(heir) < bytes(&source)) {
        return Err(format!(
            "I34: a replica goes from the node and retention {source:?} to {heirs:?}"
        ));
    }
    Ok(())
}

/// Checks the new replica on `target`, which takes the place of a whole log on `source`.
pub(in crate::sim) fn keeps_whole_log(
    source: u64,
    target: u64,
    is_whole: bool,
) -> Result<(), String> {
    if !is_whole {
        return Err(format!(
            "I34: node {target} is promoted without the start of the log, which node {source} has"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_as_long_rejects_only_shorter_retentions() {
        assert_eq!(keeps_as_long((1, Some(5)), &[(2, Some(5))]), Ok(()));
        assert_eq!(keeps_as_long((1, None), &[(2, Some(5)), (3, None)]), Ok(()));
        assert!(keeps_as_long((1, Some(6)), &[(2, Some(5))]).is_err());
        assert!(keeps_as_long((1, None), &[(2, Some(5)), (3, Some(9))]).is_err());
    }
}
