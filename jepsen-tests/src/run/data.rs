//! The data directories of a run's nodes. They are large, and of no use once the run is
//! judged.

use std::fs;
use std::path::PathBuf;

/// A guard that removes the nodes' data when dropped, no matter how the run ends. It has to be
/// created before the nodes, so that it is dropped after them.
#[derive(Debug)]
pub(super) struct NodeData(PathBuf);

impl NodeData {
    /// `out` is the run's own directory, which contains the nodes' directories.
    pub(super) fn under(out: PathBuf) -> Self {
        Self(out)
    }
}

impl Drop for NodeData {
    fn drop(&mut self) {
        for entry in fs::read_dir(&self.0).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with("node") {
                for name in ["data", "empty"] {
                    // Not every node has both directories.
                    let _ = fs::remove_dir_all(entry.path().join(name));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    #[test]
    fn cleanup_removes_node_data_and_keeps_logs_and_history() {
        let out = TempDir::new().expect("a directory");
        let node = out.path().join("node4");
        for name in ["data", "empty"] {
            fs::create_dir_all(node.join(name)).expect("made");
            fs::write(node.join(name).join("segment"), "large").expect("written");
        }
        for kept in [node.join("node.log"), out.path().join("history.jsonl")] {
            fs::write(kept, "of use").expect("written");
        }
        drop(NodeData::under(out.path().to_owned()));
        assert!(!node.join("data").exists() && !node.join("empty").exists());
        assert!(node.join("node.log").exists() && out.path().join("history.jsonl").exists());
    }
}
