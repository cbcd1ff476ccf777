//! Validation of topic names.

/// Maximum length of a topic name. With the partition number appended, a directory name stays
/// within the limit of 255 bytes.
pub(super) const NAME_BYTES_MAX: usize = 249;

#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvalidTopicName {
    #[error("the topic name is empty")]
    Empty,
    #[error("a topic cannot be named '.' or '..'")]
    Dots,
    #[error("the topic name is longer than {NAME_BYTES_MAX} characters")]
    TooLong,
    #[error(
        "the topic name is illegal: it contains {0:?}; allowed are ASCII letters \
         and digits, '.', '_' and '-'"
    )]
    Character(char),
}

/// Validates a topic name.
///
/// # Errors
///
/// The name is empty, `.` or `..`, too long, or has an illegal character.
pub fn validate_topic_name(name: &str) -> Result<(), InvalidTopicName> {
    if name.is_empty() {
        return Err(InvalidTopicName::Empty);
    }
    if name == "." || name == ".." {
        return Err(InvalidTopicName::Dots);
    }
    if name.len() > NAME_BYTES_MAX {
        return Err(InvalidTopicName::TooLong);
    }
    let legal = |letter: char| letter.is_ascii_alphanumeric() || "._-".contains(letter);
    match name.chars().find(|letter| !legal(*letter)) {
        Some(letter) => Err(InvalidTopicName::Character(letter)),
        None => Ok(()),
    }
}

/// A topic's name in metrics, where `.` and `_` are equivalent. Kafka rejects a new topic whose
/// metric name equals an existing topic's.
pub fn name_in_metrics(name: &str) -> String {
    name.replace('.', "_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_digits_and_three_signs_make_names() {
        for name in ["a", "A.b_c-9", "...", &"x".repeat(249)] {
            assert_eq!(validate_topic_name(name), Ok(()), "{name}");
        }
        for name in ["", ".", "..", "a/b", "a b", "ü", &"x".repeat(250)] {
            assert!(validate_topic_name(name).is_err(), "{name}");
        }
        assert_eq!(name_in_metrics("a.b"), name_in_metrics("a_b"));
        assert_ne!(name_in_metrics("a.b"), name_in_metrics("a-b"));
    }
}
