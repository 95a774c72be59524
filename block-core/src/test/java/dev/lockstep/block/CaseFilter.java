package dev.lockstep.block;

import java.util.regex.Pattern;
import org.junit.jupiter.api.extension.ConditionEvaluationResult;
import org.junit.jupiter.api.extension.ExecutionCondition;
import org.junit.jupiter.api.extension.ExtensionContext;

/// Runs only those invocations of a parameterized test whose display name contains a match of the regular expression
/// `lockstep.cases`. JUnit registers this extension automatically.
public final class CaseFilter implements ExecutionCondition {
    static final String NOT_SELECTED = "not selected by lockstep.cases";

    private static final Pattern CASES = Pattern.compile(System.getProperty("lockstep.cases", ""));

    @Override
    public ConditionEvaluationResult evaluateExecutionCondition(ExtensionContext context) {
        return context.getUniqueId().contains("[test-template-invocation:")
                        && !CASES.matcher(context.getDisplayName()).find()
                ? ConditionEvaluationResult.disabled(NOT_SELECTED)
                : ConditionEvaluationResult.enabled("selected");
    }
}
