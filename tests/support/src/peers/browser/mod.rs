//! A real browser. All tests share its process, and each has a context of its own, with its own
//! cookies and storage. `driver.mjs` runs what a test says.

use std::{
    fs::{self, File},
    io::BufRead,
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::OnceLock,
};

use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    net::UnixStream,
};

use crate::{
    shared_process::{find_or_start, hold_until_run_ends},
    tool::tool,
};

pub const PHONE: (u32, u32) = (390, 844);
pub const DESKTOP: (u32, u32) = (1280, 900);

/// A browser with one page, which is closed on drop.
pub struct Browser(BufReader<UnixStream>);

/// The socket of the driver.
fn driver() -> &'static Path {
    static SOCKET: OnceLock<PathBuf> = OnceLock::new();
    SOCKET.get_or_init(|| {
        let chromium = tool("chromium");
        find_or_start("browser", || start_driver(chromium))
    })
}

/// The driver closes the browser when its input ends with the run.
#[allow(clippy::zombie_processes)] // It outlives this process.
fn start_driver(chromium: String) -> PathBuf {
    let log = crate::program::scratch_directory().join("browser.log");
    let mut command = Command::new("node");
    command.arg(
        Path::new(env!("CARGO_WORKSPACE_DIR")).join("tests/support/src/peers/browser/driver.mjs"),
    );
    command.args([tool("node-tests"), chromium]).stdin(Stdio::piped()).stdout(Stdio::piped());
    command.stderr(File::create(&log).unwrap()).process_group(0);
    let mut child = command.spawn().unwrap();
    hold_until_run_ends(child.stdin.take().unwrap());
    let mut lines = std::io::BufReader::new(child.stdout.take().unwrap()).lines();
    let Some(Ok(socket)) = lines.next() else {
        panic!("the driver did not start: {}", fs::read_to_string(&log).unwrap());
    };
    socket.into()
}

impl Browser {
    /// A browser with a screen of this size.
    pub async fn new(screen: (u32, u32)) -> Self {
        Self::with(screen, json!({})).await
    }

    /// The same, with more settings of Playwright's contexts. `backForwardCache` enables that
    /// cache, `screenReader` makes Chromium behave as it does for one, and `firefox` is the path of
    /// a Firefox, which has only Puppeteer's methods.
    pub async fn with((width, height): (u32, u32), settings: Value) -> Self {
        let socket = tokio::task::spawn_blocking(driver).await.unwrap();
        let mut options =
            json!({"viewport": {"width": width, "height": height}, "timezoneId": "Europe/Berlin"});
        for (key, value) in settings.as_object().unwrap() {
            options[key] = value.clone();
        }
        let mut browser = Self(BufReader::new(UnixStream::connect(socket).await.unwrap()));
        browser.send(options).await;
        browser
    }

    async fn send(&mut self, line: Value) {
        self.0.write_all(format!("{line}\n").as_bytes()).await.expect("the driver listens");
    }

    /// Runs the body of an async function that has `page`, `context` and `violations`. Returns its
    /// result.
    pub async fn run(&mut self, script: &str) -> Value {
        self.send(script.into()).await;
        let mut answer = String::new();
        self.0.read_line(&mut answer).await.expect("the driver answers");
        let mut answer: Value = serde_json::from_str(&answer).unwrap();
        if let Some(error) = answer["error"].as_str() {
            panic!("{script}\n{error}");
        }
        answer["result"].take()
    }

    pub async fn open(&mut self, url: &str) {
        self.run(&format!("await page.goto({})", Value::from(url))).await;
    }

    /// Opens a page again until it shows a text, or one of several: `this|that`. While the database
    /// is slow, the page only asks the user to wait. It can lead to another one.
    pub async fn open_until(&mut self, url: &str, text: &str) {
        let url = Value::from(url);
        let text = Value::from(text);
        self.run(&format!(
            "for (let tries = 0; tries < 5; tries++) {{
                await page.goto({url});
                const seen = page.getByText(new RegExp({text})).first().waitFor({{ timeout: 12_000 }});
                if (await seen.then(() => true, () => false)) return;
            }}
            throw new Error('not seen')"
        ))
        .await;
    }

    /// Waits until the page shows a text.
    pub async fn see(&mut self, text: &str) {
        self.run(&format!("await page.getByText({}).first().waitFor()", Value::from(text))).await;
    }

    /// Waits until the page says that a stop ends one request. A busy server gives up counting, and
    /// counts again for the next page.
    pub async fn see_one_request_end(&mut self) {
        self.run(
            "for (let tries = 0; tries < 5; tries++) {
                const said = await page.getByText(/open requests? (or|and) approvals? will be cancelled/i).first().innerText();
                if (said.includes('1 open request or approval will be cancelled.')) return;
                await page.reload();
            }
            throw new Error('not counted')",
        )
        .await;
    }

    /// Follows a link or presses a button, by its name.
    pub async fn press(&mut self, role: &str, name: &str) {
        let name = Value::from(name);
        self.run(&format!("await page.getByRole('{role}', {{ name: {name} }}).first().click()"))
            .await;
        self.run("await page.waitForLoadState()").await;
    }

    /// Presses a button, and returns the file that the browser downloads.
    pub async fn download(&mut self, button: &str) -> Vec<u8> {
        let name = Value::from(button);
        let script = format!(
            "const started = page.waitForEvent('download');
            await page.getByRole('button', {{ name: {name} }}).first().click();
            const chunks = await (await (await started).createReadStream()).toArray();
            return Buffer.concat(chunks).toString('base64')"
        );
        STANDARD.decode(self.run(&script).await.as_str().unwrap()).unwrap()
    }

    /// Opens the reasons for denying the page's request, and types one.
    pub async fn start_denial(&mut self, reason: &str) {
        self.run("await page.getByText('Deny…').click()").await;
        self.run(&format!("await page.locator('.deny textarea').fill({})", Value::from(reason)))
            .await;
    }

    /// Gives the page a phone's authenticator, which verifies its user at every prompt.
    pub async fn add_authenticator(&mut self) {
        self.run(
            "page.cdp = await context.newCDPSession(page);
            await page.cdp.send('WebAuthn.enable');
            const options = { protocol: 'ctap2', transport: 'internal', hasResidentKey: true, hasUserVerification: true, isUserVerified: true };
            page.authenticator = await page.cdp.send('WebAuthn.addVirtualAuthenticator', { options });",
        )
        .await;
    }

    /// Calls a method of the DevTools protocol's `WebAuthn` domain for the authenticator.
    pub async fn authenticator(&mut self, method: &str, parameters: Value) -> Value {
        let parameters = format!("{{ ...page.authenticator, ...{parameters} }}");
        self.run(&format!("return await page.cdp.send('WebAuthn.{method}', {parameters})")).await
    }

    /// Creates a passkey with an invitation's link, which also signs in. Needs an authenticator.
    pub async fn register_passkey(&mut self, link: &str) {
        self.open(link).await;
        self.press("button", "Create passkey").await;
        self.see("Account").await;
    }

    /// Opens a page without a session, and passes the passkey prompt that opens by itself.
    pub async fn sign_in_with_passkey(&mut self, url: &str) {
        let url = Value::from(url);
        // The page leads to the login at once, which would interrupt a wait for its load.
        self.run(&format!(
            "await context.clearCookies(); await page.goto({url}, {{ waitUntil: 'commit' }})"
        ))
        .await;
        self.see("Account").await;
        self.run("await page.waitForLoadState()").await;
    }

    /// The text of the page.
    pub async fn text(&mut self) -> String {
        let text = self.run("return await page.locator('body').innerText()").await;
        text.as_str().unwrap().to_owned()
    }

    /// The text that is visible without scrolling, with white space collapsed.
    pub async fn text_on_screen(&mut self) -> String {
        let script = "return await page.evaluate(() => {
            const nodes = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
            const range = document.createRange();
            let text = '';
            while (nodes.nextNode()) {
                range.selectNode(nodes.currentNode);
                const { top, bottom } = range.getBoundingClientRect();
                const isVisible = nodes.currentNode.parentElement.checkVisibility();
                if (isVisible && top >= 0 && bottom <= innerHeight) text += nodes.currentNode.data;
            }
            return text;
        })";
        let text = self.run(script).await;
        let words: Vec<_> = text.as_str().unwrap().split_ascii_whitespace().collect();
        words.join(" ")
    }

    /// Saves a picture of the page for people to look at, if the environment names a directory for
    /// them.
    pub async fn picture(&mut self, name: &str) {
        let Ok(dir) = std::env::var("PICTURES") else { return };
        let path = Value::from(format!("{dir}/{name}.png"));
        self.run(&format!(
            "await page.screenshot({{ path: {path}, fullPage: true, animations: 'disabled' }})"
        ))
        .await;
        // With its HTML, the stylesheet can be changed without a build.
        let html = self.run("return await page.content()").await;
        std::fs::write(format!("{dir}/{name}.html"), html.as_str().unwrap()).unwrap();
    }

    /// Checks the page's accessibility.
    pub async fn check(&mut self) {
        let violations = self.run("return await violations()").await;
        assert_eq!(violations, json!([]));
    }
}
