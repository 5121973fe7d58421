//! Embeds the documentation in the binary: `docs/SUMMARY.md` and every file reachable from it by links.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};
use std::{env, fs, io};

fn main() -> io::Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut documents = vec![PathBuf::from("docs/SUMMARY.md")];
    let mut files = BTreeSet::new();
    let mut scanned = 0;
    while let Some(document) = documents.get(scanned) {
        let links = links(&root, document)?;
        scanned += 1;
        for link in links.into_iter().filter(|link| root.join(link).is_file()) {
            if link.extension().is_none_or(|extension| extension != "md") {
                files.insert(link);
            } else if !documents.contains(&link) {
                documents.push(link);
            }
        }
    }
    let code = format!(
        "static DOCUMENTS: &[(&str, &str)] = &[{}];\nstatic FILES: &[(&str, &[u8])] = &[{}];\n",
        table_rows("include_str", &root, &documents),
        table_rows("include_bytes", &root, &files),
    );
    #[expect(clippy::disallowed_methods, reason = "Cargo names the output directory in the environment")]
    let out = env::var_os("OUT_DIR").ok_or(io::ErrorKind::NotFound)?;
    fs::write(Path::new(&out).join("documents.rs"), code)
}

/// Returns the targets of a document's links and images, relative to the root of the repository.
fn links(root: &Path, document: &Path) -> io::Result<Vec<PathBuf>> {
    println!("cargo::rerun-if-changed={}", root.join(document).display());
    let text = fs::read_to_string(root.join(document))?;
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split([')', '#']).next());
    Ok(targets.filter(|target| !target.is_empty()).map(|target| resolve_link(document, target)).collect())
}

/// Resolves a relative link of a document.
fn resolve_link(document: &Path, target: &str) -> PathBuf {
    let mut path = document.parent().unwrap_or(Path::new("")).to_path_buf();
    for component in Path::new(target).components() {
        if component == Component::ParentDir {
            path.pop();
        } else {
            path.push(component);
        }
    }
    path
}

/// Generates Rust source with one `(path, contents)` tuple per file. `include` names the macro that embeds
/// the file.
fn table_rows<'a>(include: &str, root: &Path, paths: impl IntoIterator<Item = &'a PathBuf>) -> String {
    let row = |path: &PathBuf| format!("({path:?}, {include}!({:?})),\n", root.join(path));
    paths.into_iter().map(row).collect()
}
