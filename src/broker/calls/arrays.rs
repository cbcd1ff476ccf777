//! Builds the nested arrays of a message. An array borrows its elements, so the inner lists must
//! exist before the outer one.

use crate::protocol::Array;

/// Builds one inner list for each of `parents`.
pub(crate) fn lists_of<P, C: IntoIterator>(
    parents: impl IntoIterator<Item = P>,
    list: impl FnMut(P) -> C,
) -> Vec<Vec<C::Item>> {
    parents.into_iter().map(list).map(Vec::from_iter).collect()
}

/// Builds one element for each of `parents`, with the list at the same index.
pub(crate) fn nest<'a, P, C, T>(
    parents: impl IntoIterator<Item = P>,
    lists: &'a [Vec<C>],
    mut element: impl FnMut(P, Array<'a, C>) -> T,
) -> Vec<T> {
    parents.into_iter().zip(lists).map(|(parent, list)| element(parent, list.into())).collect()
}

/// Splits off the next `count` elements of a list that several arrays share.
pub(crate) fn next_array<'a, T>(rest: &mut &'a [T], count: usize) -> Array<'a, T> {
    Array::new(rest.split_off(..count).expect("the list has the elements of all arrays"))
}
