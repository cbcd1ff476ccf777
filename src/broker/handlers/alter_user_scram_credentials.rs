//! AlterUserScramCredentials.

use crate::request::context::{Context, Frame, Handled};

pub(crate) fn handle(_ctx: &mut Context<'_>, _frame: &Frame<'_>) -> Handled {
    Handled::Close("SEAM")
}
