/// Replaces `collect()` into a `BTreeMap` or `BTreeSet`, which compiles a separate sort for every
/// call site.
pub trait CollectTree: Iterator + Sized {
    /// Inserts the items one by one. As with `collect()`, the last value for a key wins.
    fn collect_tree<T: Default + Extend<Self::Item>>(self) -> T {
        let mut tree = T::default();
        tree.extend(self);
        tree
    }
}

impl<I: Iterator> CollectTree for I {}
