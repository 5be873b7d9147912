//! A browser lays out a long request only near the screen, but every line stays within reach.

use serde_json::{Value, json};
use test_support::{
    browser::{Browser, PHONE},
    harness::request_with,
    oidc_inbox::OidcInbox,
};

const POLICY: &str = r#"
[actions.migrate]
highlight = ["DROP TABLE"]
approvals_required = 2
"#;

const LINES: usize = 402;

/// At both ends of a chunk, and in a last chunk that does not fill the screen.
const HIGHLIGHTED_LINES: [usize; 3] = [200, 201, LINES];

/// Each line wraps on a phone, so a chunk is several times as high as the browser expects.
fn migration() -> String {
    let lines = (1..=LINES).map(|number| {
        let verb = if HIGHLIGHTED_LINES.contains(&number) { "DROP" } else { "ALTER" };
        format!("{verb} TABLE step_{number}_ {}", "and some more words ".repeat(5))
    });
    lines.collect::<Vec<_>>().join("\n")
}

/// A long request that is open on a phone.
struct LongRequest {
    browser: Browser,
    site: OidcInbox,
    id: String,
}

impl LongRequest {
    async fn open(settings: Value) -> Self {
        let mut browser = Browser::with(PHONE, settings).await;
        let site = OidcInbox::with_policy(POLICY).await;
        let request = request_with("w1", "migrate", json!({ "sql": migration() }));
        let id = site.backend.require_pending(request).await.id;

        // Firefox ignores the screen in its settings.
        browser.run("await page.setViewport?.({ width: 390, height: 844 })").await;
        browser.open(&site.url("/login")).await;
        let link = "return await page.$eval('a[href*=\"name=alice\"]', (link) => link.href)";
        let link = browser.run(link).await;
        browser.open(link.as_str().unwrap()).await;

        let mut request = Self { browser, site, id };
        request.reopen("").await;
        request
    }

    /// Opens the page with nothing laid out yet.
    async fn reopen(&mut self, fragment: &str) {
        self.browser.open("about:blank").await;
        self.browser.open(&self.site.url(&format!("/approvals/{}{fragment}", self.id))).await;
    }

    /// Evaluates an expression once the page has stopped moving. It can use `line(number)`.
    async fn evaluate(&mut self, expression: &str) -> Value {
        let script = format!(
            "return await page.evaluate(async () => {{
                for (let calm = 0, last; calm < 5; ) {{
                    await new Promise(requestAnimationFrame);
                    const now = `${{scrollY}} ${{document.body.scrollHeight}}`;
                    calm = now === last ? calm + 1 : 0;
                    last = now;
                }}
                const line = (number) => document.querySelectorAll('.code-line')[number - 1];
                return {expression};
            }})"
        );
        self.browser.run(&script).await
    }

    async fn top_of(&mut self, element: &str) -> f64 {
        self.evaluate(&format!("{element}.getBoundingClientRect().top")).await.as_f64().unwrap()
    }

    async fn assert_on_screen(&mut self, element: &str) {
        let top = self.top_of(element).await;
        assert!((0.0..f64::from(PHONE.1)).contains(&top), "{element} is at {top}");
    }

    async fn is_laid_out(&mut self, number: usize) -> bool {
        let check = format!("line({number}).checkVisibility({{ contentVisibilityAuto: true }})");
        self.evaluate(&check).await.as_bool().unwrap()
    }
}

async fn links_and_search_reach_deferred_lines(settings: Value) {
    let mut request = LongRequest::open(settings).await;
    assert!(!request.is_laid_out(250).await);
    assert!(request.is_laid_out(LINES).await);

    for number in HIGHLIGHTED_LINES {
        request.reopen("").await;
        let link = format!("document.querySelector(`a[href='#${{line({number}).id}}']`)");
        request.evaluate(&format!("{link}.click()")).await;
        request.assert_on_screen(&format!("line({number})")).await;

        let fragment = request.evaluate("location.hash").await;
        request.reopen(fragment.as_str().unwrap()).await;
        request.assert_on_screen(&format!("line({number})")).await;
    }

    request.reopen("").await;
    request.evaluate("document.querySelector('a[href^=\"#end\"]').click()").await;
    request.assert_on_screen("document.querySelector('.deny')").await;

    for number in [250, 301] {
        request.reopen("").await;
        assert_eq!(request.evaluate(&format!("find('step_{number}_')")).await, true);
        request.assert_on_screen(&format!("line({number})")).await;
    }
}

async fn update_keeps_the_readers_place(settings: Value) {
    let mut request = LongRequest::open(settings).await;
    for number in [50, 150] {
        request.evaluate(&format!("line({number}).scrollIntoView()")).await;
    }
    let before = request.top_of("line(150)").await;

    request.site.process.caller("bob").await.approve(&request.id).await;
    let has_updated = "document.querySelector('main').textContent.includes('bob')";
    request.browser.run(&format!("await page.waitForFunction(() => {has_updated})")).await;

    // The verdict adds a few lines above the request.
    let after = request.top_of("line(150)").await;
    assert!((after - before).abs() < 200.0, "the line moved from {before} to {after}");
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn links_and_search_reach_every_line() {
    links_and_search_reach_deferred_lines(json!({})).await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn update_of_the_page_skips_no_lines() {
    update_keeps_the_readers_place(json!({})).await;
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn review_defers_short_blocks_at_their_real_height() {
    let mut phone = Browser::new(PHONE).await;
    let site = OidcInbox::with_policy(POLICY).await;
    let mut ids = Vec::new();
    for lines in [300, 25, 26, 60, 99, 101, 240] {
        let request =
            request_with("w1", "migrate", json!({ "sql": vec!["ANALYZE;"; lines].join("\n") }));
        ids.push(site.backend.require_pending(request).await.id);
    }
    site.log_in(&mut phone, "alice", &format!("/review?approval={}", ids.join("&approval="))).await;

    // The first block fills the screen.
    let blocks = "return await page.$$eval('.code', (blocks) => blocks.slice(1).map((block) => ({
        height: block.offsetHeight,
        laidOut: [...block.querySelectorAll('.code-line')]
            .filter((line) => line.checkVisibility({ contentVisibilityAuto: true })).length,
    })))";
    let deferred = phone.run(blocks).await;
    phone.run("await page.$$eval('.deferred', (all) => all.map((one) => one.classList.remove('deferred')))").await;
    let complete = phone.run(blocks).await;

    for (index, laid_out) in [25, 1, 10, 24, 1, 15].into_iter().enumerate() {
        assert_eq!(deferred[index]["laidOut"], laid_out);
        let [estimated, real] =
            [&deferred, &complete].map(|blocks| blocks[index]["height"].as_i64().unwrap());
        assert!(estimated.abs_diff(real) < 10, "{estimated} px instead of {real}");
    }
}

#[tokio::test]
#[ignore = "needs Chromium"]
async fn screen_readers_and_printers_get_every_line() {
    let mut request = LongRequest::open(json!({ "screenReader": true })).await;

    let lines_in_tree = r"const session = await context.newCDPSession(page);
        const { nodes } = await session.send('Accessibility.getFullAXTree');
        const names = nodes.filter((node) => !node.ignored).map((node) => node.name?.value);
        return new Set(names.join(' ').match(/step_\d+_/g)).size";
    assert_eq!(request.browser.run(lines_in_tree).await, LINES);

    request.reopen("").await;
    request.browser.run("await page.emulateMedia({ media: 'print' })").await;
    assert!(request.is_laid_out(250).await);
}

mod firefox {
    use serde_json::json;
    use test_support::tool::tool;

    #[tokio::test]
    #[ignore = "needs Firefox"]
    async fn links_and_search_reach_every_line() {
        super::links_and_search_reach_deferred_lines(json!({ "firefox": tool("firefox") })).await;
    }

    #[tokio::test]
    #[ignore = "needs Firefox"]
    async fn update_of_the_page_skips_no_lines() {
        super::update_keeps_the_readers_place(json!({ "firefox": tool("firefox") })).await;
    }
}
