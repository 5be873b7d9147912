//! A tab that a test drives with the methods that Playwright and Puppeteer have in common, so that
//! it can be Chromium's or Firefox's.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use test_support::{
    browser::{Browser, DESKTOP},
    oidc_inbox::OidcInbox,
    poll::{eventually, until_some},
};

pub struct Tab {
    pub browser: Browser,
    pub has_script: bool,
    pub is_firefox: bool,
    /// How many pages came back from the back-forward cache.
    pub restored_pages: usize,
    navigations: usize,
}

pub fn without_script() -> Value {
    json!({ "javaScriptEnabled": false })
}

impl Tab {
    /// See [`Browser::with`] for the settings.
    pub async fn new(settings: Value) -> Self {
        let has_script = settings["javaScriptEnabled"] != false;
        let is_firefox = settings["firefox"].is_string();
        let browser = Browser::with(DESKTOP, settings).await;
        Self { browser, has_script, is_firefox, restored_pages: 0, navigations: 0 }
    }

    /// Logs Alice in, and opens a page.
    pub async fn log_in(&mut self, site: &OidcInbox, path: &str) {
        self.browser.open(&site.url("/login")).await;
        self.follow("a[href*='name=alice']").await;
        self.browser.open(&site.url(path)).await;
    }

    /// The value of an expression in the page. Null while the page is being replaced.
    pub async fn evaluate(&mut self, expression: &str) -> Value {
        let expression = Value::from(expression);
        self.browser
            .run(&format!("return await page.evaluate({expression}).catch(() => null)"))
            .await
    }

    /// Runs a script of the driver, and waits for the page to which it leads. Returns whether that
    /// came from the back-forward cache, where it still has the mark from when it was left.
    async fn navigate(&mut self, script: &str) -> bool {
        self.navigations += 1;
        let mark = self.navigations;
        assert_eq!(self.evaluate(&format!("window.mark = {mark}")).await, mark);
        self.browser.run(script).await;

        let has_arrived = format!(
            "document.readyState === 'complete' && window.mark !== {mark} ? 'mark' in window : null"
        );
        let is_restored =
            until_some("the next page", async || self.evaluate(&has_arrived).await.as_bool()).await;
        self.restored_pages += usize::from(is_restored);
        is_restored
    }

    /// Calls `history.back()` or the like. See [`Self::navigate`] for the result.
    pub async fn go(&mut self, call: &str) -> bool {
        self.navigate(&format!("await page.evaluate('void {call}').catch(() => {{}})")).await
    }

    pub async fn back(&mut self) -> bool {
        self.go("history.back()").await
    }

    /// Presses a link or a button that leads to another page.
    pub async fn follow(&mut self, selector: &str) {
        self.navigate(&press_enter(selector)).await;
    }

    pub async fn press(&mut self, selector: &str) {
        self.browser.run(&press_enter(selector)).await;
    }

    pub async fn open_request(&mut self, id: &str) {
        self.follow(&format!("main a[href='/approvals/{id}']")).await;
    }

    pub async fn toggle(&mut self, id: &str) {
        self.browser.run(&format!("await page.click('[type=checkbox][value^=\"{id}\"]')")).await;
    }

    /// The ids of the requests that have a checkbox.
    pub async fn offered(&mut self) -> BTreeSet<String> {
        self.ids("[type=checkbox]").await
    }

    pub async fn ticked(&mut self) -> BTreeSet<String> {
        self.ids(":checked[type=checkbox]").await
    }

    async fn ids(&mut self, selector: &str) -> BTreeSet<String> {
        let ids = format!(
            "[...document.querySelectorAll('{selector}')].map((it) => it.value.split(' ')[0])"
        );
        serde_json::from_value(self.evaluate(&ids).await).unwrap()
    }

    /// Asks a list for its updates, and waits until it offers exactly these requests.
    pub async fn refresh(&mut self, expected: &BTreeSet<String>) {
        self.press(".news a").await;
        eventually("the list is updated", async || self.offered().await == *expected).await;
    }

    pub async fn is_visible(&mut self, selector: &str) -> bool {
        let selector = Value::from(selector);
        self.evaluate(&format!("document.querySelector({selector})?.checkVisibility()")).await
            == true
    }

    pub async fn set_denial_open(&mut self, is_open: bool) {
        if self.is_visible("#reason").await != is_open {
            self.press(".deny > summary").await;
        }
    }

    pub async fn start_denial(&mut self, reason: &str) {
        self.set_denial_open(true).await;
        self.browser.run(&format!("await page.type('#reason', {})", Value::from(reason))).await;
    }

    /// Presses a form's button while the network is down, and then goes back from the browser's
    /// error page. See [`Self::navigate`] for the result. Needs Playwright.
    pub async fn send_without_network(&mut self, selector: &str) -> bool {
        let drop_form = "await page.route('**', (route) => route.abort('internetdisconnected'));";
        self.navigate(&format!("{drop_form} {}", press_enter(selector))).await;
        assert_eq!(self.evaluate("location.protocol").await, "chrome-error:");
        self.browser.run("await page.unroute('**')").await;
        self.back().await
    }

    /// The text of the field for a denial, a stop or a resumption.
    pub async fn reason(&mut self) -> Value {
        self.evaluate("document.querySelector('#reason').value").await
    }

    pub async fn approve(&mut self) {
        self.set_denial_open(false).await;
        self.follow("button[value=approve]").await;
    }

    pub async fn deny(&mut self) {
        self.start_denial("no").await;
        self.follow("button[value=deny]").await;
    }
}

/// The page ignores a click on a decision that follows another click within a second, but no key.
fn press_enter(selector: &str) -> String {
    format!("await page.focus({}); await page.keyboard.press('Enter')", Value::from(selector))
}
