use core::cmp::Ordering;

/// Stable sorts for code off the path of requests. The standard library compiles several kilobytes
/// for each element type and comparison; these share one copy, and allocate a word for each item.
pub trait ColdSort<T> {
    fn cold_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    fn cold_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.cold_sort_by(|one, other| key(one).cmp(&key(other)));
    }

    fn cold_sort(&mut self)
    where
        T: Ord,
    {
        self.cold_sort_by(T::cmp);
    }
}

impl<T> ColdSort<T> for [T] {
    fn cold_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let partners = swaps(self.len(), &mut |one, other| compare(&self[one], &self[other]));
        partners.into_iter().enumerate().for_each(|(place, partner)| self.swap(place, partner));
    }
}

/// The place to swap each place with, from the first to the last, in order to sort the items.
#[inline(never)]
fn swaps(count: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut sources: Vec<usize> = (0..count).collect();
    sources.sort_by(|one, other| compare(*one, *other));
    for place in 0..count {
        // An item that stood at an earlier place has moved on to that place's partner.
        while sources[place] < place {
            sources[place] = sources[sources[place]];
        }
    }
    sources
}

#[cfg(test)]
mod tests {
    use super::ColdSort as _;

    #[test]
    fn the_order_is_that_of_the_stable_sort() {
        for count in (0..200_u64).chain([50_000]) {
            let mut items: Vec<_> =
                (0..count).map(|at| ((at * at * 7919 + at) % (count / 2 + 1), at)).collect();
            let mut expected = items.clone();
            expected.sort_by_key(|it| it.0);
            items.cold_sort_by_key(|it| it.0);
            assert_eq!(items, expected);
        }
    }
}
