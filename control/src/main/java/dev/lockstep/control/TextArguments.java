package dev.lockstep.control;

import dev.lockstep.block.open.Options;
import dev.lockstep.control.command.ArgumentConverter;
import dev.lockstep.qmp.ArgumentType.Structure;
import tools.jackson.databind.node.ObjectNode;

/// Converts command-line options such as `size=1G writable=on addr.type=unix` to QMP arguments. The
/// command's schema determines which strings become numbers or booleans.
public final class TextArguments {
    private TextArguments() {}

    /// Converts an options tree. Does not check that required arguments are present.
    ///
    /// @throws IllegalArgumentException if a value does not match its type
    public static ObjectNode of(Structure command, Options typed) {
        return ArgumentConverter.of(command, typed);
    }
}
