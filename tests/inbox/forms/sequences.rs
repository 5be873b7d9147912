//! Random sequences of what an approver does in a group, and of what happens meanwhile. After each
//! submission, the recorded verdicts are exactly those that she chose.

use std::collections::{BTreeMap, BTreeSet};

use approval_client::proto::Decision;
use fastrand::Rng;
use serde_json::json;
use test_support::{oidc_inbox::OidcInbox, rng::seeded_rng};

use super::{
    GROUP, POLICY,
    tab::{Tab, without_script},
    verdicts,
};

const RANDOM_STEPS: usize = 60;

/// With fewer requests, the page would no longer be a group.
const MIN_PENDING: usize = 6;

/// As in [`POLICY`].
const TTL_HOURS: u32 = 12;

#[derive(Clone, Copy, Debug)]
enum Step {
    Tick,
    Open,
    Back,
    Forward,
    Reload,
    Refresh,
    Arrival,
    ColleagueDecides,
    Expiry,
    /// She sends a denial that never arrives, and presses Back.
    LostNetwork,
    Submit(Decision),
}

/// Every sequence starts with the steps that make a browser misplace a tick or lose a text.
const FIRST_STEPS: [Step; 7] = [
    Step::Tick,
    Step::Open,
    Step::Expiry,
    Step::Arrival,
    Step::Back,
    Step::LostNetwork,
    Step::Submit(Decision::Approve),
];

/// The pages that can follow the group in the tab's history.
#[derive(Clone, Copy, PartialEq)]
enum Page {
    Group,
    Request,
    Result,
}

struct Scene {
    site: OidcInbox,
    tab: Tab,
    rng: Rng,
    page: Page,
    can_go_forward: bool,
    /// How far the database's clock is ahead. Each request arrives in an hour of its own.
    hour: u32,
    /// The hour in which each pending request expires.
    pending: BTreeMap<String, u32>,
    /// What she has ticked, and still sees.
    chosen: BTreeSet<String>,
    expected: BTreeMap<String, Decision>,
}

/// Returns how many pages came from the back-forward cache.
pub async fn run(mut tab: Tab) -> usize {
    let site = OidcInbox::with_policy(POLICY).await;
    tab.log_in(&site, "/").await;
    let outlast_the_clock = "UPDATE approval_authority.sessions
        SET create_time = now() + interval '1 year', use_time = now() + interval '1 year'";
    site.database.execute(outlast_the_clock).await;

    let mut scene = Scene {
        site,
        tab,
        rng: seeded_rng(),
        page: Page::Group,
        can_go_forward: false,
        hour: 0,
        pending: BTreeMap::new(),
        chosen: BTreeSet::new(),
        expected: BTreeMap::new(),
    };
    scene.fill().await;
    scene.tab.browser.open(&scene.site.url(GROUP)).await;

    for step in FIRST_STEPS {
        scene.take(step).await;
    }
    for _ in 0..RANDOM_STEPS {
        let step = scene.random_step();
        scene.take(step).await;
    }
    scene.tab.restored_pages
}

impl Scene {
    fn random_step(&mut self) -> Step {
        let mut steps = vec![Step::Arrival, Step::ColleagueDecides, Step::Expiry];
        match self.page {
            Page::Group => {
                steps.extend([Step::Tick, Step::Tick, Step::Tick, Step::Open, Step::Open]);
                steps.extend([Step::Reload, Step::Refresh, Step::LostNetwork]);
                steps.extend([Decision::Approve, Decision::Deny].map(Step::Submit));
                if self.can_go_forward {
                    steps.push(Step::Forward);
                }
            }
            Page::Request => steps.extend([Step::Back, Step::Back, Step::Reload]),
            // Without a script, a browser would ask before it sends a refused form again.
            Page::Result if !self.tab.has_script => steps.extend([Step::Back; 3]),
            Page::Result => steps.extend([Step::Back, Step::Back, Step::Reload]),
        }
        self.rng.choice(steps).unwrap()
    }

    async fn take(&mut self, step: Step) {
        println!("{step:?}");
        match step {
            Step::Tick => self.tick().await,
            Step::Open => {
                let id = self.rng.choice(self.tab.offered().await).unwrap();
                self.tab.open_request(&id).await;
                self.page = Page::Request;
            }
            Step::Back => {
                self.can_go_forward = self.page == Page::Request;
                self.page = Page::Group;
                let is_restored = self.tab.back().await;
                self.return_to_group(is_restored).await;
            }
            Step::Forward => {
                self.tab.go("history.forward()").await;
                self.page = Page::Request;
            }
            Step::Refresh if self.tab.has_script => {
                self.tab.refresh(&self.pending.keys().cloned().collect()).await;
                self.return_to_group(false).await;
            }
            Step::Reload | Step::Refresh => {
                self.tab.go("location.reload()").await;
                if self.page == Page::Group {
                    self.return_to_group(false).await;
                }
            }
            Step::Arrival => self.arrive().await,
            Step::ColleagueDecides => {
                let id = self.rng.choice(self.pending.keys()).unwrap().clone();
                self.site.process.caller("bob").await.deny(&id).await;
                self.pending.remove(&id);
            }
            Step::Expiry => self.set_hour(*self.pending.values().min().unwrap()).await,
            // Only Playwright can cut the network.
            Step::LostNetwork if self.tab.is_firefox => {}
            Step::LostNetwork => self.lose_denial().await,
            Step::Submit(decision) => self.submit(decision).await,
        }
        self.fill().await;
    }

    async fn tick(&mut self) {
        let id = self.rng.choice(self.tab.offered().await).unwrap();
        self.tab.toggle(&id).await;
        if !self.chosen.remove(&id) {
            self.chosen.insert(id);
        }
    }

    /// Her selection comes back, or without a script nothing is ticked.
    async fn return_to_group(&mut self, is_restored: bool) {
        let offered = self.tab.offered().await;
        let comes_back = self.tab.has_script || is_restored;
        self.chosen.retain(|id| comes_back && offered.contains(id));
    }

    async fn lose_denial(&mut self) {
        if self.chosen.is_empty() {
            self.tick().await;
        }
        self.tab.start_denial("lost").await;
        let typed = self.tab.reason().await;

        let is_restored = self.tab.send_without_network("button[value=deny]").await;

        self.can_go_forward = false;
        self.return_to_group(is_restored).await;
        if self.tab.has_script {
            assert_eq!(self.tab.reason().await, typed, "her text is lost");
        }
        assert_eq!(verdicts(&self.site).await, self.expected);
    }

    async fn submit(&mut self, decision: Decision) {
        if self.chosen.is_empty() {
            self.tick().await;
        }
        assert_eq!(self.tab.ticked().await, self.chosen, "the page has changed her selection");

        match decision {
            Decision::Approve => self.tab.approve().await,
            _ => self.tab.deny().await,
        }
        self.page = Page::Result;

        for id in &self.chosen {
            if self.pending.remove(id).is_some() {
                self.expected.insert(id.clone(), decision);
            }
        }
        assert_eq!(verdicts(&self.site).await, self.expected);
    }

    /// An unusual workspace goes to the top of the list, and any other to its end.
    async fn arrive(&mut self) {
        self.set_hour(self.hour + 1).await;
        let workspace = match self.rng.u8(..3) {
            0 => format!("customers-{}-prod", self.hour),
            _ => format!("preview-{}", 1000 + self.hour),
        };
        let id = self.site.request(&workspace, "wipe").await;
        self.pending.insert(id, self.hour + TTL_HOURS);
    }

    async fn fill(&mut self) {
        while self.pending.len() < MIN_PENDING {
            self.arrive().await;
        }
    }

    async fn set_hour(&mut self, hour: u32) {
        self.hour = hour;
        self.site.database.set_clock_offset(&format!("{hour} hours")).await;
        self.pending.retain(|_, expiry| *expiry > hour);
    }
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn with_a_script() {
    assert_eq!(run(Tab::new(json!({})).await).await, 0);
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn without_a_script() {
    assert_eq!(run(Tab::new(without_script()).await).await, 0);
}

/// Chromium does not keep a page that has opened the stream of changes, as other browsers do.
#[tokio::test]
#[ignore = "needs Chromium"]
async fn with_a_script_and_the_back_forward_cache() {
    let mut tab = Tab::new(json!({ "backForwardCache": true })).await;
    tab.browser.run("await context.addInitScript('EventSource = class { close() {} }')").await;
    assert!(run(tab).await > 0, "no page came from the cache");
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn without_a_script_but_with_the_back_forward_cache() {
    let tab = Tab::new(json!({ "backForwardCache": true, "javaScriptEnabled": false })).await;
    assert!(run(tab).await > 0, "no page came from the cache");
}
