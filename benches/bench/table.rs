//! Prints the results as a Markdown table, with a column for each build.

use std::path::{Path, PathBuf};

use super::{CURRENT_BINARY, is_selected, path_from_env};

/// One build's result for one kind of work.
pub struct Row {
    work: String,
    result: String,
}

impl Row {
    pub fn ratio(work: &str, numerator: f64, denominator: f64, unit: &str) -> Self {
        let [ratio, numerator, denominator] =
            [numerator / denominator, numerator, denominator].map(rounded);
        let result = format!("{ratio} ({numerator} / {denominator} {unit})");
        Self { work: work.to_owned(), result }
    }

    pub fn text(work: &str, result: &str) -> Self {
        Self { work: work.to_owned(), result: result.to_owned() }
    }

    pub fn value(work: &str, value: f64, unit: &str) -> Self {
        Self { work: work.to_owned(), result: format!("{} {unit}", rounded(value)) }
    }
}

fn rounded(value: f64) -> String {
    let decimals = if value < 10.0 { 2 } else { 0 };
    format!("{value:.decimals$}")
}

pub struct Table {
    baseline: Option<PathBuf>,
}

impl Table {
    /// Prints the header.
    pub fn start() -> Self {
        let baseline = path_from_env("BASELINE");
        match baseline {
            Some(_) => println!("| work | baseline | this build |\n|---|---|---|"),
            None => println!("| work | this build |\n|---|---|"),
        }
        Self { baseline }
    }

    /// If the part is selected, measures it with each build and prints its rows.
    pub async fn add(&self, part: &str, measure: impl AsyncFn(&Path) -> Vec<Row>) {
        self.add_in(part, part, measure).await;
    }

    /// Like [`Self::add_in`], for a feature that the baseline lacks.
    pub async fn add_new(&self, group: &str, part: &str, measure: impl AsyncFn(&Path) -> Vec<Row>) {
        if !is_selected(group) && !is_selected(part) {
            return;
        }
        let gap = if self.baseline.is_some() { " |" } else { "" };
        for row in measure(Path::new(CURRENT_BINARY)).await {
            println!("| {} |{gap} {} |", row.work, row.result);
        }
    }

    /// Like [`Self::add`], but the name of a group selects the part too.
    pub async fn add_in(&self, group: &str, part: &str, measure: impl AsyncFn(&Path) -> Vec<Row>) {
        if !is_selected(group) && !is_selected(part) {
            return;
        }
        let rows = measure(Path::new(CURRENT_BINARY)).await;
        let Some(baseline) = &self.baseline else {
            return rows.iter().for_each(|row| println!("| {} | {} |", row.work, row.result));
        };
        for (row, before) in rows.iter().zip(measure(baseline.as_path()).await) {
            println!("| {} | {} | {} |", row.work, before.result, row.result);
        }
    }
}
