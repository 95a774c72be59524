package dev.lockstep.it;

import static org.junit.jupiter.api.Assumptions.assumeFalse;

import org.junit.jupiter.api.extension.AfterTestExecutionCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.opentest4j.TestAbortedException;

/// For tests that build on each other: after a failure, prints diagnostics and skips the remaining tests.
public final class Stages implements BeforeEachCallback, AfterTestExecutionCallback {
    private final Runnable diagnose;
    private volatile boolean failed;

    public Stages(Runnable diagnose) {
        this.diagnose = diagnose;
    }

    @Override
    public void beforeEach(ExtensionContext context) {
        assumeFalse(failed, "an earlier stage has failed");
    }

    @Override
    public void afterTestExecution(ExtensionContext context) {
        if (context.getExecutionException()
                .filter(e -> !(e instanceof TestAbortedException))
                .isPresent()) {
            failed = true;
            diagnose.run();
        }
    }
}
