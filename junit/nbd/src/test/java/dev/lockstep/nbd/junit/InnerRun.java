package dev.lockstep.nbd.junit;

import java.util.List;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;
import org.junit.platform.launcher.listeners.SummaryGeneratingListener;
import org.junit.platform.launcher.listeners.TestExecutionSummary;

/// The result of running a test class from within another test.
///
/// @param started the number of tests that ran
/// @param failures the exceptions thrown by the failed tests
record InnerRun(long started, List<Throwable> failures) {
    static InnerRun of(Class<?> testClass) {
        SummaryGeneratingListener listener = new SummaryGeneratingListener();
        LauncherFactory.create()
                .execute(
                        LauncherDiscoveryRequestBuilder.request()
                                .enableImplicitConfigurationParameters(false)
                                .selectors(DiscoverySelectors.selectClass(testClass))
                                .build(),
                        listener);
        TestExecutionSummary summary = listener.getSummary();
        return new InnerRun(
                summary.getTestsStartedCount(),
                summary.getFailures().stream()
                        .map(TestExecutionSummary.Failure::getException)
                        .toList());
    }
}
