package dev.lockstep.block;

import java.io.IOException;
import java.io.PrintStream;
import java.io.PrintWriter;
import java.io.StringWriter;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeoutException;
import java.util.stream.Stream;
import org.awaitility.core.ConditionTimeoutException;
import org.junit.platform.engine.FilterResult;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.UniqueId;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.launcher.PostDiscoveryFilter;
import org.junit.platform.launcher.TagFilter;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;
import org.opentest4j.AssertionFailedError;

/// The main class of the JVMs in which `./verify` runs tests: `TestJvm FILE CLASS#REGEX...`, where `REGEX` matches the
/// names of methods.
///
/// `FILE` receives a line for each test, with tabs between the verdict, the class, the method, the milliseconds and the
/// details, whose lines are separated by form feeds. The last line has `END` and the CPU milliseconds of the child
/// processes that still run. JUnit calls the listener's methods from several threads.
final class TestJvm implements TestExecutionListener {
    private final PrintStream log = System.out;
    private final PrintStream outcomes;
    private final Map<UniqueId, Long> starts = new ConcurrentHashMap<>();

    private TestJvm(PrintStream outcomes) {
        this.outcomes = outcomes;
    }

    static void main(String[] arguments) throws IOException {
        Map<String, String> methods = new LinkedHashMap<>();
        Stream.of(arguments)
                .skip(1)
                .map(it -> it.split("#", 2))
                .forEach(it -> methods.merge(it[0], it[1], (a, b) -> a + "|" + b));
        PostDiscoveryFilter byName = test -> FilterResult.includedIf(
                methodOf(test.getUniqueId()).matches(methods.getOrDefault(classOf(test.getUniqueId()), ".*")));
        LauncherDiscoveryRequestBuilder request = LauncherDiscoveryRequestBuilder.request()
                .selectors(methods.keySet().stream()
                        .map(DiscoverySelectors::selectClass)
                        .toList())
                .filters(byName);
        String excluded = System.getProperty("excludedGroups", "");
        if (!excluded.isEmpty()) {
            request.filters(TagFilter.excludeTags(excluded.split(",")));
        }
        Optional.ofNullable(System.getProperty("lockstep.timeout"))
                .ifPresent(it -> request.configurationParameter("junit.jupiter.execution.timeout.default", it));

        int status = 1;
        try (PrintStream outcomes = new PrintStream(arguments[0], StandardCharsets.UTF_8)) {
            LauncherFactory.create().execute(request.build(), new TestJvm(outcomes));
            outcomes.println("END\t"
                    + ProcessHandle.current()
                            .descendants()
                            .mapToLong(it -> it.info()
                                    .totalCpuDuration()
                                    .orElse(Duration.ZERO)
                                    .toMillis())
                            .sum());
            status = outcomes.checkError() ? 1 : 0;
        } catch (RuntimeException | Error e) {
            e.printStackTrace(System.err);
        }
        // A test that has timed out leaves its threads and processes behind.
        ProcessHandle.current().descendants().forEach(ProcessHandle::destroyForcibly);
        System.exit(status);
    }

    @Override
    public void executionStarted(TestIdentifier test) {
        starts.put(test.getUniqueIdObject(), System.nanoTime());
    }

    @Override
    public void executionSkipped(TestIdentifier test, String reason) {
        if (!reason.equals(CaseFilter.NOT_SELECTED)) {
            write("SKIPPED", test, reason);
        }
    }

    @Override
    public void executionFinished(TestIdentifier test, TestExecutionResult result) {
        StringWriter trace = new StringWriter();
        result.getThrowable().ifPresent(it -> it.printStackTrace(new PrintWriter(trace)));
        switch (result.getStatus()) {
            case SUCCESSFUL -> {
                if (test.isTest()) {
                    write("PASSED", test, "");
                }
            }
            case ABORTED ->
                write(
                        "SKIPPED",
                        test,
                        result.getThrowable().map(Throwable::getMessage).orElse(""));
            case FAILED ->
                write(
                        result.getThrowable().filter(TestJvm::isTimeout).isPresent() ? "TIMED_OUT" : "FAILED",
                        test,
                        trace.toString());
        }
    }

    /// Returns whether a failure is only a wait that has expired. A comparison that has failed is never a time-out,
    /// even
    /// if it was awaited, or made in the tear-down after a time-out.
    static boolean isTimeout(Throwable failure) {
        if (failure instanceof AssertionFailedError
                || Stream.of(failure.getSuppressed()).anyMatch(it -> !isTimeout(it) && hasAssertion(it))) {
            return false;
        }
        // If `untilAsserted` expires during a poll, only its message shows that the earlier polls have failed.
        if (failure instanceof ConditionTimeoutException
                && failure.toString().matches("(?is).*assertion condition.*")) {
            return false;
        }
        Throwable cause = failure.getCause();
        if (failure instanceof TimeoutException || failure instanceof ConditionTimeoutException) {
            // JUnit attaches the stack of the test as the cause, and Awaitility the last exception that it has ignored.
            return cause == null || !(hasAssertion(cause) || isClosing(cause));
        }
        return cause != null && isTimeout(cause);
    }

    /// A test that hangs while it closes a resource may have failed before, and JUnit then discards that failure.
    private static boolean isClosing(Throwable stack) {
        return Stream.of(stack.getStackTrace())
                .anyMatch(it -> it.getMethodName().equals("close"));
    }

    private static boolean hasAssertion(Throwable failure) {
        return failure instanceof AssertionError || (failure.getCause() != null && hasAssertion(failure.getCause()));
    }

    private void write(String verdict, TestIdentifier test, String detail) {
        UniqueId id = test.getUniqueIdObject();
        long now = System.nanoTime();
        String text = (test.getDisplayName() + "\n" + detail).strip();
        log.println(verdict + " " + classOf(id) + " " + text);
        outcomes.println(String.join(
                "\t",
                verdict,
                classOf(id),
                methodOf(id),
                "" + (now - starts.getOrDefault(id, now)) / 1_000_000,
                text.replaceAll("\\R", "\f")));
    }

    /// Returns the top-level class, or an empty string for the engine.
    private static String classOf(UniqueId id) {
        List<UniqueId.Segment> segments = id.getSegments();
        return segments.size() > 1 ? segments.get(1).getValue() : "";
    }

    /// Returns the name of the method, or an empty string for a class.
    private static String methodOf(UniqueId id) {
        return id.getSegments().stream()
                .map(UniqueId.Segment::getValue)
                .filter(it -> it.contains("("))
                .map(it -> it.substring(it.indexOf('#') + 1, it.indexOf('(')))
                .findFirst()
                .orElse("");
    }
}
