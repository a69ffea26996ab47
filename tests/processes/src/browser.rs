//! Drives a headless Chromium, which shows a page as users see it.

use crate::reaper::ProcessGroupCleanupGuard;
use crate::wait::WAIT_TIMEOUT;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};
use std::path::Path;
use std::process::Stdio;
use tempfile::TempDir;
use test_support::requirements::{binary, is_root};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;

/// The browser reads commands from descriptor 3 and responds on descriptor 4.
const SCRIPT: &str = r#"exec "$@" 3<&0 4>&1 < /dev/null > /dev/null 2>&1"#;

/// With these flags the browser only shows pages: no updates, no services of its vendor.
const FLAGS: [&str; 10] = [
    "--headless",
    "--disable-gpu",
    "--disable-quic",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-first-run",
    "--hide-scrollbars",
    "--remote-debugging-pipe",
    "about:blank",
];

/// A browser with one page. It ends when this is dropped.
#[derive(Debug)]
pub struct HeadlessBrowser {
    commands: ChildStdin,
    responses: BufReader<ChildStdout>,
    last_id: u64,
    page: Option<String>,
    group: Pid,
    _child: Child,
    _registration: ProcessGroupCleanupGuard,
    _profile: TempDir,
}

/// How the page is shown.
#[derive(Debug, Clone, Copy)]
pub struct BrowserViewport {
    /// Width in pixels.
    pub width: u32,
    /// Height in pixels.
    pub height: u32,
    /// Dark colours.
    pub is_dark: bool,
    /// The user wants no animations.
    pub has_reduced_motion: bool,
}

impl HeadlessBrowser {
    /// Starts the browser, or skips the test.
    ///
    /// # Panics
    /// When it does not start.
    pub async fn start() -> Self {
        let chromium = binary("chromium");
        let profile = tempfile::tempdir().expect("a temporary directory");
        let mut command = Command::new("/bin/sh");
        command.args(["-c", SCRIPT, "sh"]).arg(chromium).args(FLAGS);
        command.arg(format!("--user-data-dir={}", profile.path().display()));
        if is_root() {
            command.arg("--no-sandbox");
        }
        // Its other files belong into the same directory.
        command.env("HOME", profile.path()).env_remove("XDG_CONFIG_HOME");
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .process_group(0);
        let mut child = command.kill_on_drop(true).spawn().expect("a shell starts");
        let id = child.id().expect("a running child has an ID");
        let mut browser = Self {
            commands: child.stdin.take().expect("stdin is piped"),
            responses: BufReader::new(child.stdout.take().expect("stdout is piped")),
            last_id: 0,
            page: None,
            group: Pid::from_raw(id.cast_signed()).expect("process IDs are not 0"),
            _child: child,
            _registration: ProcessGroupCleanupGuard::new(id),
            _profile: profile,
        };
        let target = browser
            .call("Target.createTarget", json!({"url": "about:blank"}))
            .await;
        let target = json!({"targetId": target["targetId"], "flatten": true});
        let session = browser.call("Target.attachToTarget", target).await;
        browser.page = session["sessionId"].as_str().map(str::to_owned);
        browser
    }

    /// Opens a page. `script` runs before those of the page.
    pub async fn open(&mut self, url: &str, script: &str) {
        self.call("Page.enable", json!({})).await;
        let before = json!({"source": script});
        self.call("Page.addScriptToEvaluateOnNewDocument", before).await;
        self.call("Page.navigate", json!({"url": url})).await;
    }

    /// Lets the page connect to servers with certificates of a test.
    pub async fn accept_any_certificate(&mut self) {
        self.call("Security.setIgnoreCertificateErrors", json!({"ignore": true}))
            .await;
    }

    /// Changes how the page is shown.
    pub async fn show_on(&mut self, screen: BrowserViewport) {
        let width = screen.width;
        let height = screen.height;
        let size = json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 600});
        self.call("Emulation.setDeviceMetricsOverride", size).await;
        let scheme = if screen.is_dark { "dark" } else { "light" };
        let motion = if screen.has_reduced_motion {
            "reduce"
        } else {
            "no-preference"
        };
        let features = json!([
            {"name": "prefers-color-scheme", "value": scheme},
            {"name": "prefers-reduced-motion", "value": motion},
        ]);
        self.call("Emulation.setEmulatedMedia", json!({"features": features}))
            .await;
    }

    /// Returns the value of a JavaScript expression in the page. It waits for a promise.
    ///
    /// # Errors
    /// When the expression throws, for example because the page has not been loaded.
    pub async fn evaluate(&mut self, expression: &str) -> Result<Value, String> {
        let parameters = json!({"expression": expression, "returnByValue": true, "awaitPromise": true});
        let mut response = self.call("Runtime.evaluate", parameters).await;
        match response.get("exceptionDetails") {
            Some(exception) => Err(exception.to_string()),
            None => Ok(response["result"]["value"].take()),
        }
    }

    /// Presses and releases a key that produces no letter, given its name and code.
    pub async fn press(&mut self, key: &str, code: u32) {
        for kind in ["keyDown", "keyUp"] {
            let text = if key == "Enter" && kind == "keyDown" {
                "\r"
            } else {
                ""
            };
            let event =
                json!({"type": kind, "key": key, "code": key, "windowsVirtualKeyCode": code, "text": text});
            self.call("Input.dispatchKeyEvent", event).await;
        }
    }

    /// Touches the screen with a finger, at this distance in pixels from its left and its top.
    pub async fn tap(&mut self, x: f64, y: f64) {
        for (kind, points) in [("touchStart", json!([{"x": x, "y": y}])), ("touchEnd", json!([]))] {
            self.call(
                "Input.dispatchTouchEvent",
                json!({"type": kind, "touchPoints": points}),
            )
            .await;
        }
    }

    /// Moves the mouse to such a place.
    pub async fn point_at(&mut self, x: f64, y: f64) {
        self.call(
            "Input.dispatchMouseEvent",
            json!({"type": "mouseMoved", "x": x, "y": y}),
        )
        .await;
    }

    /// Writes a PNG of the whole page, or of the part on the screen.
    ///
    /// # Panics
    /// When the file cannot be written.
    pub async fn save_screenshot(&mut self, file: &Path, is_whole: bool) {
        let parameters = json!({"format": "png", "captureBeyondViewport": is_whole});
        let response = self.call("Page.captureScreenshot", parameters).await;
        let data = response["data"].as_str().expect("a picture");
        let picture = BASE64_STANDARD.decode(data).expect("base64");
        std::fs::write(file, picture).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    }

    async fn call(&mut self, method: &str, parameters: Value) -> Value {
        let response = timeout(WAIT_TIMEOUT, self.exchange(method, parameters)).await;
        response.unwrap_or_else(|_| panic!("Chromium does not answer {method}"))
    }

    async fn exchange(&mut self, method: &str, parameters: Value) -> Value {
        self.last_id += 1;
        let mut command = json!({"id": self.last_id, "method": method, "params": parameters});
        if let Some(page) = &self.page {
            command["sessionId"] = json!(page);
        }
        let mut message = command.to_string().into_bytes();
        message.push(0);
        self.commands
            .write_all(&message)
            .await
            .expect("Chromium reads commands");
        loop {
            let mut message = Vec::new();
            let read = self.responses.read_until(0, &mut message).await;
            assert!(
                read.is_ok() && message.pop() == Some(0),
                "Chromium ended before it answered {method}"
            );
            let mut response: Value = serde_json::from_slice(&message).expect("Chromium answers in JSON");
            if response["id"] == self.last_id {
                assert!(response.get("error").is_none(), "{method}: {response}");
                return response["result"].take();
            }
        }
    }
}

impl Drop for HeadlessBrowser {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = kill_process_group(self.group, Signal::KILL);
    }
}
