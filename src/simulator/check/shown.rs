//! The record that a consumer saw at an offset never changes.

use super::Contents;
use super::kept::{Starts, check_promised};
use crate::model::Model;

pub(crate) fn check(model: &Model, contents: &Contents, starts: &Starts) -> Result<(), String> {
    check_promised(model, (contents, starts), "shown as", |it| &it.shown)
}
