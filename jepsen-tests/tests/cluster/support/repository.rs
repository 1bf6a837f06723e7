//! The files of the source tree, which need not be a git clone.

use std::fs;
use std::path::{Path, PathBuf};

pub(crate) fn repository() -> PathBuf {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    tests.parent().expect("it is in the repository").to_owned()
}

/// Returns the paths of all Markdown files, relative to the repository.
pub(crate) fn pages() -> Vec<String> {
    let root = repository();
    let (mut pages, mut folders) = (Vec::new(), vec![root.clone()]);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).expect("readable") {
            let entry = entry.expect("readable");
            let path = entry.path();
            if entry.file_type().expect("readable").is_dir() && is_source_folder(&path) {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "md") {
                let page = path.strip_prefix(&root).expect("it is inside");
                pages.push(page.display().to_string());
            }
        }
    }
    assert!(pages.iter().any(|page| page == "README.md"));
    pages.sort();
    pages
}

/// Leaves out build directories, installed packages and the data of local nodes.
fn is_source_folder(folder: &Path) -> bool {
    let name = folder.file_name().unwrap_or_default().to_string_lossy();
    let ignored = [
        "target",
        "vendor",
        "node_modules",
        "data",
        "backups",
        "certs",
    ];
    let markers = ["CACHEDIR.TAG", "pyvenv.cfg"];
    !name.starts_with('.')
        && !ignored.contains(&&*name)
        && !markers.iter().any(|marker| folder.join(marker).exists())
}
