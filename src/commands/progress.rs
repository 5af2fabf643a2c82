//! The status line of a command that runs for a long time.

use std::fmt::Display;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

use super::output;
use crate::util::duration;

const TEMPLATE: &str = "{spinner} {elapsed_precise} of {prefix}: {wide_msg}";
/// How often the line is drawn.
pub(super) const REDRAW_INTERVAL: Duration = Duration::from_millis(200);

/// A line on standard error, without colours, that is erased on drop. indicatif draws it only on a
/// terminal whose `TERM` is set and is not `dumb`.
pub(super) struct Progress(ProgressBar);

impl Progress {
    /// Shows how much of `limit` has passed, and `status`.
    pub(super) fn start(limit: Duration, status: &'static str) -> Self {
        let style = ProgressStyle::with_template(TEMPLATE).expect("the template is valid");
        let bar = ProgressBar::new_spinner()
            .with_style(style.tick_chars(r"-\|/ "))
            .with_prefix(duration::format(limit))
            .with_message(status);
        if !bar.is_hidden() {
            bar.tick();
            bar.enable_steady_tick(REDRAW_INTERVAL);
        }
        Self(bar)
    }

    pub(super) fn hidden() -> Self {
        Self(ProgressBar::hidden())
    }

    pub(super) fn set_status(&self, status: impl Display) {
        self.0.set_message(output::line(status));
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}
