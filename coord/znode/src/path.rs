//! Validation and manipulation of znode paths.

/// The maximum number of components in a path.
pub const DEPTH_MAX: usize = 1_000;

/// The parent of the built-in quota and config nodes. Built-in nodes cannot be deleted.
pub const ZOOKEEPER: &str = "/zookeeper";
/// The root of the quota nodes; see [`super::quota`].
pub const QUOTA: &str = "/zookeeper/quota";
/// ZooKeeper lists the members of its ensemble in this node. The broker leaves it empty.
pub const CONFIG: &str = "/zookeeper/config";

/// The nodes of an empty tree.
pub const BUILT_IN: [&str; 4] = ["/", ZOOKEEPER, QUOTA, CONFIG];

pub fn is_built_in(path: &str) -> bool {
    BUILT_IN.contains(&path)
}

/// Whether a path is valid by ZooKeeper's rules (`PathUtils.validatePath`): it begins with a slash, and has
/// no empty, `.` or `..` components, no control or private-use characters, and none from U+FFF0 up, which
/// excludes most emoji. In addition, it may have at most `DEPTH_MAX` components.
pub fn is_valid(path: &str) -> bool {
    let Some(names) = path.strip_prefix('/') else { return false };
    if names.is_empty() {
        return true;
    }
    let is_allowed = |c: char| !matches!(c, '\0'..='\u{1f}' | '\u{7f}'..='\u{9f}' | '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..);
    let mut count = 0;
    names.split('/').all(|name| {
        count += 1;
        count <= DEPTH_MAX && !matches!(name, "" | "." | "..") && name.chars().all(is_allowed)
    })
}

/// Splits a path into its parent's path and its name. Returns `None` for the root and for relative paths.
pub fn split(path: &str) -> Option<(&str, &str)> {
    let slash = path.rfind('/')?;
    let name = &path[slash + 1..];
    if !path.starts_with('/') || path.len() == 1 {
        return None;
    }
    Some((if slash == 0 { "/" } else { &path[..slash] }, name))
}

/// Iterates over the path and its ancestors, ending with the root.
pub fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(path), |path| split(path).map(|(parent, _)| parent))
}

/// The path of a child.
pub fn child(parent: &str, name: &str) -> String {
    if parent == "/" { format!("/{name}") } else { format!("{parent}/{name}") }
}

/// Whether a node is `ancestor` or below it.
pub fn is_within(path: &str, ancestor: &str) -> bool {
    ancestor == "/"
        || path.strip_prefix(ancestor).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_follow_the_rules_of_zookeeper() {
        for good in ["/", "/a", "/a/b c", "/a/...", "/ä/\u{3042}", "/.a"] {
            assert!(is_valid(good), "{good}");
        }
        for bad in
            ["", "a", "/a/", "//a", "/a//b", "/.", "/a/..", "/a\0", "/a\n", "/\u{85}", "/\u{e000}", "/😀"]
        {
            assert!(!is_valid(bad), "{bad:?}");
        }
        assert!(is_valid(&"/a".repeat(DEPTH_MAX)));
        assert!(!is_valid(&"/a".repeat(DEPTH_MAX + 1)));
    }

    #[test]
    fn a_path_is_split_at_its_last_name() {
        assert_eq!(split("/a/b"), Some(("/a", "b")));
        assert_eq!(split("/a"), Some(("/", "a")));
        assert_eq!((split("/"), split("a"), split("a/b"), split("")), (None, None, None, None));
        assert_eq!(ancestors("/a/b").collect::<Vec<_>>(), ["/a/b", "/a", "/"]);
        assert_eq!((child("/", "a"), child("/a", "b")), ("/a".to_owned(), "/a/b".to_owned()));
        assert!(
            is_within("/a/b", "/a")
                && is_within("/a", "/a")
                && is_within("/a", "/")
                && !is_within("/ab", "/a")
        );
    }
}
