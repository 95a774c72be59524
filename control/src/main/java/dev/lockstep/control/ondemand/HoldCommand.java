package dev.lockstep.control.ondemand;

import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.qmp.Json;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.Supplier;

/// Declares the QMP command of [OnDemandExports#hold].
public final class HoldCommand {
    /// The command's name.
    public static final String NAME = "block-export-hold";

    private HoldCommand() {}

    private record Arguments(
            @Argument(
                    value = "The IDs of the exports. An empty list selects all, and unknown IDs are ignored.",
                    otherwise = "[]")
            List<String> ids) {}

    /// Returns the command.
    ///
    /// @param template the ID of the export that is the overlays' template, or an empty string
    public static Command<?> of(Supplier<OnDemandExports> exports, String template) {
        return new Command<>(
                NAME,
                "Opens images and kept overlays that have no client, and keeps them open until this connection to the"
                        + " monitor ends. In the reply, `failures` maps the ID of each that cannot be opened to the cause,"
                        + " and `template` is the ID of the overlays' template, or empty.",
                Arguments.class,
                (given, caller) -> Json.of(Map.of(
                        "failures",
                        exports.get().hold(given.ids(), Objects.requireNonNull(caller)),
                        "template",
                        template)));
    }
}
