//! Prints the results as a Markdown table, with a column for each build.

use std::{
    iter::zip,
    path::{Path, PathBuf},
};

use super::{is_selected, path_from_env, server_binary};

/// How often each build measures a [`Scenario`]. The first turn is a warm-up, which the median
/// leaves out.
const TURNS: usize = 5;

/// Work that can be repeated, so that two builds can take turns and a busy machine slows both.
pub trait Scenario {
    async fn start(program: &Path) -> Self;

    /// Returns the same kinds of work each time, in the same order.
    async fn measure(&mut self) -> Vec<Sample>;
}

/// The time of some work, and of the cheapest comparable work.
pub struct Sample {
    pub work: String,
    pub ms: f64,
    pub reference_ms: f64,
}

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

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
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

    /// If the part is selected, measures it with the builds by turns and prints the medians.
    pub async fn add_by_turns<S: Scenario>(&self, part: &str) {
        if !is_selected(part) {
            return;
        }

        let mut scenarios = Vec::new();
        for program in self.baseline.iter().chain([&server_binary()]) {
            scenarios.push(S::start(program).await);
        }
        let mut builds: Vec<Vec<Vec<Sample>>> = scenarios.iter().map(|_| Vec::new()).collect();
        for _ in 0..TURNS {
            for (scenario, turns) in zip(&mut scenarios, &mut builds) {
                turns.push(scenario.measure().await);
            }
        }

        for (index, sample) in builds[0][0].iter().enumerate() {
            print!("| {} |", sample.work);
            for turns in &builds {
                let ms = median(turns.iter().map(|turn| turn[index].ms));
                let reference_ms = median(turns.iter().map(|turn| turn[index].reference_ms));
                print!(" {} |", Row::ratio(&sample.work, ms, reference_ms, "ms").result);
            }
            println!();
        }
    }

    /// Like [`Self::add_in`], for a feature that the baseline lacks.
    pub async fn add_new(&self, group: &str, part: &str, measure: impl AsyncFn(&Path) -> Vec<Row>) {
        if !is_selected(group) && !is_selected(part) {
            return;
        }
        let gap = if self.baseline.is_some() { " |" } else { "" };
        for row in measure(&server_binary()).await {
            println!("| {} |{gap} {} |", row.work, row.result);
        }
    }

    /// Like [`Self::add`], but the name of a group selects the part too.
    pub async fn add_in(&self, group: &str, part: &str, measure: impl AsyncFn(&Path) -> Vec<Row>) {
        if !is_selected(group) && !is_selected(part) {
            return;
        }
        let rows = measure(&server_binary()).await;
        let Some(baseline) = &self.baseline else {
            return rows.iter().for_each(|row| println!("| {} | {} |", row.work, row.result));
        };
        for (row, before) in rows.iter().zip(measure(baseline.as_path()).await) {
            println!("| {} | {} | {} |", row.work, before.result, row.result);
        }
    }
}
