//! A vector that is cheap to copy, so that a plan's cost depends on what it changes and not on the number of partitions.

use std::{
    fmt,
    ops::{Index, IndexMut},
    sync::Arc,
};

const PAGE_LEN: usize = 512;

/// A vector whose copies share their pages until they write to them.
#[derive(Clone, Default)]
pub(crate) struct Paged<T> {
    /// Invariant: no page lies entirely beyond `len`.
    pages: Vec<Arc<[T; PAGE_LEN]>>,
    len: usize,
}

impl<T: Copy> Paged<T> {
    pub(crate) fn filled(value: T, len: usize) -> Self {
        let page = Arc::new([value; PAGE_LEN]);
        Self { pages: vec![page; len.div_ceil(PAGE_LEN)], len }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = T> {
        self.pages.iter().flat_map(|page| page.iter().copied()).take(self.len)
    }

    pub(crate) fn push(&mut self, value: T) {
        let at = self.len;
        self.len += 1;
        if at.is_multiple_of(PAGE_LEN) {
            self.pages.push(Arc::new([value; PAGE_LEN]));
        } else {
            self[at] = value;
        }
    }

    /// Removes an element, and puts the last one in its place.
    pub(crate) fn swap_remove(&mut self, at: usize) {
        self[at] = self[self.len - 1];
        self.len -= 1;
        self.pages.truncate(self.len.div_ceil(PAGE_LEN));
    }
}

impl<T> Index<usize> for Paged<T> {
    type Output = T;

    fn index(&self, at: usize) -> &T {
        debug_assert!(at < self.len, "the element exists");
        &self.pages[at / PAGE_LEN][at % PAGE_LEN]
    }
}

impl<T: Copy> IndexMut<usize> for Paged<T> {
    fn index_mut(&mut self, at: usize) -> &mut T {
        debug_assert!(at < self.len, "the element exists");
        &mut Arc::make_mut(&mut self.pages[at / PAGE_LEN])[at % PAGE_LEN]
    }
}

impl<T: Copy> FromIterator<T> for Paged<T> {
    fn from_iter<I: IntoIterator<Item = T>>(values: I) -> Self {
        let mut paged = Self { pages: Vec::new(), len: 0 };
        for value in values {
            paged.push(value);
        }
        paged
    }
}

impl<T: Copy + fmt::Debug> fmt::Debug for Paged<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_across_page_boundaries_match_a_vector_and_spare_earlier_copies() {
        let mut plain: Vec<usize> = (0..=PAGE_LEN).collect();
        let mut paged: Paged<usize> = plain.iter().copied().collect();
        let copy = paged.clone();

        for at in [3, PAGE_LEN - 1, 0] {
            plain.swap_remove(at);
            paged.swap_remove(at);
        }
        for value in 0..PAGE_LEN {
            plain.push(value);
            paged.push(value);
        }
        assert!(paged.iter().eq(plain));
        assert!(copy.iter().eq(0..=PAGE_LEN));
    }
}
