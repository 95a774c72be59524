package dev.lockstep.it;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertAll;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.TimeLimits;
import dev.lockstep.qmp.Json;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.WebSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// One tab of headless Chromium, which a test operates through the DevTools protocol. Not thread-safe.
public final class Browser implements AutoCloseable {
    private static final Duration TIMEOUT = Duration.ofSeconds(90);
    private static final int WIDTH = 1280;
    private static final int PHONE_WIDTH = 390;
    private static final int HEIGHT = 900;

    private final Process process;
    private final HttpClient http =
            HttpClient.newBuilder().proxy(HttpClient.Builder.NO_PROXY).build();
    private final BlockingQueue<String> received = new LinkedBlockingQueue<>();
    private final List<String> exceptions = new ArrayList<>();
    private final WebSocket socket;
    private String session = "";
    private int lastId;
    private int width = WIDTH;

    /// Returns the command that prints the document after a few updates.
    public static String[] dumpCommand(String url, Path profile) {
        return command(profile, "--virtual-time-budget=3500", "--dump-dom", url);
    }

    public static void assertShows(String page, String... texts) {
        assertAll(Stream.of(texts).map(text -> () -> assertTrue(page.contains(text), text + " in " + page)));
    }

    /// Returns a command that starts Chromium. It can resolve no host name.
    static String[] command(Path profile, String... arguments) {
        return Stream.concat(
                        Stream.of(
                                "chromium",
                                "--headless",
                                "--no-sandbox",
                                "--disable-gpu",
                                "--no-proxy-server",
                                "--disable-background-networking",
                                "--disable-component-update",
                                "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
                                "--user-data-dir=" + profile),
                        Stream.of(arguments))
                .toArray(String[]::new);
    }

    public Browser(Path directory) throws Exception {
        Path profile = directory.resolve("profile");
        String[] command =
                command(profile, "--remote-debugging-port=0", "--hide-scrollbars", "--disable-lcd-text", "about:blank");
        // A killed browser leaves its temporary files behind.
        process = Peer.start(
                directory.resolve("chromium.log"),
                Stream.concat(Stream.of("env", "TMPDIR=" + directory), Stream.of(command))
                        .toArray(String[]::new));
        try {
            socket = connect(profile.resolve("DevToolsActivePort"));
            JsonNode target = call("Target.createTarget", Json.object().put("url", "about:blank"));
            session = call("Target.attachToTarget", ((ObjectNode) target).put("flatten", true))
                    .path("sessionId")
                    .asString();
            call("Runtime.enable", Json.object());
            resize(HEIGHT);
        } catch (Exception e) {
            kill();
            throw e;
        }
    }

    private WebSocket connect(Path portFile) throws Exception {
        List<String> lines = await().atMost(TIMEOUT)
                .ignoreExceptions()
                .until(() -> Files.readAllLines(portFile), it -> it.size() == 2);
        StringBuilder message = new StringBuilder();
        WebSocket.Listener listener = new WebSocket.Listener() {
            @Override
            public @Nullable CompletionStage<?> onText(WebSocket from, CharSequence part, boolean last) {
                message.append(part);
                if (last) {
                    received.add(message.toString());
                    message.setLength(0);
                }
                from.request(1);
                return null;
            }
        };
        return http.newWebSocketBuilder()
                .buildAsync(URI.create("ws://127.0.0.1:" + lines.getFirst() + lines.getLast()), listener)
                .get();
    }

    private JsonNode call(String method, ObjectNode parameters) throws Exception {
        ObjectNode request = Json.object().put("id", ++lastId).put("method", method);
        if (!session.isEmpty()) {
            request.put("sessionId", session);
        }
        socket.sendText(Json.text(request.set("params", parameters)), true).get();
        while (true) {
            String text = received.poll(TIMEOUT.toSeconds(), TimeUnit.SECONDS);
            if (text == null) {
                String message = "no reply to " + method;
                throw socket.isInputClosed() ? new AssertionError(message) : TimeLimits.exceeded(message);
            }
            JsonNode reply = Json.parse(text);
            if (reply.path("method").asString().equals("Runtime.exceptionThrown")) {
                exceptions.add(reply.toString());
            } else if (reply.path("id").asInt() == lastId) {
                assertFalse(reply.has("error") || reply.path("result").has("exceptionDetails"), reply::toString);
                return reply.path("result");
            }
        }
    }

    private void resize(int height) throws Exception {
        call(
                "Emulation.setDeviceMetricsOverride",
                Json.object()
                        .put("width", width)
                        .put("height", height)
                        .put("deviceScaleFactor", 1)
                        .put("mobile", false));
    }

    /// Switches to a narrow screen and the dark colour scheme.
    public void emulateDarkPhone() throws Exception {
        width = PHONE_WIDTH;
        resize(HEIGHT);
        ObjectNode media = Json.object();
        media.putArray("features")
                .addObject()
                .put("name", "prefers-color-scheme")
                .put("value", "dark");
        call("Emulation.setEmulatedMedia", media);
    }

    public void open(String url) throws Exception {
        call("Page.navigate", Json.object().put("url", url));
    }

    /// Returns the value of a JavaScript expression.
    public JsonNode evaluate(String expression) throws Exception {
        return call(
                        "Runtime.evaluate",
                        Json.object().put("expression", expression).put("returnByValue", true))
                .at("/result/value");
    }

    /// Returns the visible text of each element that a CSS selector matches, with single spaces.
    public List<String> texts(String selector) throws Exception {
        return evaluate("[...document.querySelectorAll(`%s`)].map(it => it.innerText ?? '')".formatted(selector))
                .valueStream()
                .map(it -> it.asString().replaceAll("\\s+", " ").strip())
                .toList();
    }

    /// Waits until the elements that a selector matches have these texts.
    public void awaitTexts(String selector, List<String> expected) {
        await().atMost(TIMEOUT).untilAsserted(() -> assertEquals(expected, texts(selector)));
    }

    /// Waits until the text of an element contains a match of each pattern.
    public void awaitMatches(String selector, String... patterns) {
        await().atMost(TIMEOUT).untilAsserted(() -> {
            String text = String.join(" ", texts(selector));
            assertEquals(
                    List.of(),
                    Stream.of(patterns)
                            .filter(it -> !text.matches(".*(%s).*".formatted(it)))
                            .toList(),
                    () -> text + exceptions);
        });
    }

    /// Clicks on the first link that begins with a text, once there is one.
    public void click(String text) {
        await().atMost(TIMEOUT).until(() -> evaluate("""
                {
                  const link = [...document.links].find(it => it.checkVisibility() && it.innerText.startsWith(`%s`));
                  link?.click();
                  Boolean(link);
                }""".formatted(text)).asBoolean());
    }

    /// Types into the element that has the focus.
    public void type(String text) throws Exception {
        call("Input.insertText", Json.object().put("text", text));
    }

    /// Saves the page as a PNG image.
    ///
    /// @param heightMax in pixels
    public void screenshot(Path file, int heightMax) throws Exception {
        resize(Math.min(heightMax, evaluate("document.body.offsetHeight").asInt()));
        String data = call("Page.captureScreenshot", Json.object()).path("data").asString();
        Files.write(file, Base64.getDecoder().decode(data));
        resize(HEIGHT);
    }

    private void kill() {
        List<ProcessHandle> all = Stream.concat(Stream.of(process.toHandle()), process.descendants())
                .toList();
        all.forEach(ProcessHandle::destroyForcibly);
        process.onExit().join();
        http.shutdownNow();
    }

    /// Ends the browser, and fails if a script has thrown an exception.
    @Override
    public void close() {
        kill();
        assertEquals(List.of(), exceptions);
    }
}
