/// An alternative to `collect()` for a `BTreeMap` or `BTreeSet` that produces less code:
/// `collect()` instantiates a separate sort function at every call site.
pub trait CollectTree: Iterator + Sized {
    /// Inserts the items one by one. As with `collect()`, the last value for a key wins.
    fn collect_tree<T: Default + Extend<Self::Item>>(self) -> T {
        let mut tree = T::default();
        tree.extend(self);
        tree
    }
}

impl<I: Iterator> CollectTree for I {}
