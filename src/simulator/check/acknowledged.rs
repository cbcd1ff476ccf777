//! Every acknowledged record is in the log, at its acknowledged offset.

use super::Contents;
use super::kept::{Starts, check_promised};
use crate::model::Model;

pub(crate) fn check(model: &Model, contents: &Contents, starts: &Starts) -> Result<(), String> {
    check_promised(model, (contents, starts), "acknowledged for", |it| &it.acknowledged)
}
