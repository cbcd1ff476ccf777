/// `collect()` into a `BTreeMap` or `BTreeSet` compiles a whole sort for each place that calls it.
pub trait CollectTree: Iterator + Sized {
    /// Inserts the items one by one. Of two values for one key the later stays, as with `collect()`.
    fn collect_tree<T: Default + Extend<Self::Item>>(self) -> T {
        let mut tree = T::default();
        tree.extend(self);
        tree
    }
}

impl<I: Iterator> CollectTree for I {}
