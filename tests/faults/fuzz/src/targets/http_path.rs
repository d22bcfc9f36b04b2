//! The path and the query of a health request, on the client and metrics ports.
//!
//! Input: the path with its query.
//!
//! - Only the two lists of checks, and single checks by name, are health checks. Excluded checks are named in the
//!   query.

use kvorum_server::fuzz;

/// Runs the target.
pub fn http_path(bytes: &[u8]) {
    let Some((check_count, excluded)) = fuzz::path(bytes) else { return };
    let text = String::from_utf8_lossy(bytes);
    if let Some(count) = check_count {
        assert!(text.contains("/livez") || text.contains("/readyz"), "{text:?} asks for {count}");
        assert!((1..=4).contains(&count), "{text:?} asks for {count}");
    }
    for name in excluded {
        assert!(!name.contains('&') && text.contains(&name), "{text:?} leaves {name:?} out");
    }
}

/// The initial inputs.
pub fn seeds() -> Vec<Vec<u8>> {
    let paths = [
        "/livez",
        "/readyz?verbose&exclude=non_learner&exclude=a=b",
        "/readyz/data_corruption",
        "/health?serializable=true",
        "http://host:1/livez/serializable_read?&&exclude#x",
    ];
    paths.iter().map(|path| path.as_bytes().to_vec()).collect()
}
