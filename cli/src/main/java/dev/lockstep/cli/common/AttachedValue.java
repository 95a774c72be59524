package dev.lockstep.cli.common;

import java.util.Map;
import java.util.Stack;
import picocli.CommandLine.IParameterPreprocessor;
import picocli.CommandLine.Model.ArgSpec;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Model.OptionSpec;

/// Accepts an option's optional value only in the form `--option=VALUE`, as GNU programs do, so
/// that `--option` does not consume the next argument.
public final class AttachedValue implements IParameterPreprocessor {
    /// The separator that picocli reports when the value is a separate argument.
    private static final String DETACHED = " ";

    @Override
    @SuppressWarnings("JdkObsolete") // picocli's signature
    public boolean preprocess(
            Stack<String> arguments, CommandSpec command, ArgSpec argument, Map<String, Object> info) {
        if (!DETACHED.equals(info.get("separator"))) {
            return false;
        }
        argument.setValue(((OptionSpec) argument).fallbackValue());
        return true;
    }
}
