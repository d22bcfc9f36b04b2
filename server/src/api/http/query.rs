//! The query string of a URL.

use http::Uri;

/// Names and values. Nothing is unescaped: no name or value used here needs escaping.
pub(super) struct Query<'a>(Vec<(&'a str, &'a str)>);

impl<'a> Query<'a> {
    pub(super) fn of(uri: &'a Uri) -> Query<'a> {
        let pairs = uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
        Query(pairs.map(|pair| pair.split_once('=').unwrap_or((pair, ""))).collect())
    }

    /// True if the name is present, with or without a value.
    pub(super) fn has(&self, name: &str) -> bool {
        self.0.iter().any(|(found, _)| *found == name)
    }

    /// The first value of a name.
    pub(super) fn first(&self, name: &str) -> Option<&'a str> {
        self.all(name).next()
    }

    /// True if the query has `exclude=<name>`.
    pub(super) fn excludes(&self, name: &str) -> bool {
        self.all("exclude").any(|excluded| excluded == name)
    }

    /// All values of a name.
    pub(super) fn all(&self, name: &str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(found, _)| *found == name).map(|(_, value)| *value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_values_are_split() {
        let uri = Uri::from_static("/readyz?verbose&exclude=a&exclude=b&serializable=true&x=1=2");
        let query = Query::of(&uri);
        assert!(query.has("verbose") && !query.has("a") && !query.has(""));
        assert_eq!(query.all("exclude").collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!(query.first("serializable"), Some("true"));
        assert_eq!(query.first("x"), Some("1=2"));
        assert_eq!(query.first("verbose"), Some(""));
        assert!(!Query::of(&Uri::from_static("/readyz")).has("verbose"));
    }
}
