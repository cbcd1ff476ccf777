/// The record batches of a message: inline bytes, or a placeholder for bytes stored elsewhere.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Records<'a> {
    /// Inline batches. Decoding always produces this variant.
    Bytes(&'a [u8]),
    /// A placeholder for batches stored elsewhere, in memory or in a file. The writer encodes their
    /// length and records the position where the sender must insert them.
    Cut {
        /// The size of the batches.
        bytes: usize,
    },
}

impl<'a> Records<'a> {
    pub const EMPTY: Self = Self::Bytes(&[]);

    /// The number of bytes.
    pub fn len(&self) -> usize {
        match self {
            Self::Bytes(bytes) => bytes.len(),
            Self::Cut { bytes } => *bytes,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the inline bytes of the batches.
    ///
    /// # Panics
    ///
    /// Panics on a [`Records::Cut`] placeholder, which decoding never produces.
    pub fn bytes(&self) -> &'a [u8] {
        match self {
            Self::Bytes(bytes) => bytes,
            Self::Cut { .. } => panic!("a cut has no bytes here"),
        }
    }
}

impl Default for Records<'_> {
    fn default() -> Self {
        Self::EMPTY
    }
}
