package dev.lockstep.control.export;

import dev.lockstep.control.command.Argument;
import dev.lockstep.export.fuse.FuseOptions;
import dev.lockstep.export.fuse.FuseOptions.AllowOther;
import dev.lockstep.qmp.QmpException;
import java.nio.file.Path;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/// The arguments of `block-export-add` for FUSE.
record FuseArguments(
        @Argument("For `fuse`, which requires it: an existing regular file to mount over.") @Nullable
        String mountpoint,

        @Argument("For `fuse`: whether a write beyond the end grows the node. Default: false.") @Nullable
        Boolean growable,

        @Argument("For `fuse`: whether other users may access the file. Default: `auto`, which allows it if the "
                + "system does.")
        @Nullable
        AllowOther allowOther) {
    FuseOptions options() throws QmpException {
        if (mountpoint == null) {
            throw new QmpException("Parameter 'mountpoint' is missing");
        }
        return new FuseOptions(
                Path.of(mountpoint),
                Boolean.TRUE.equals(growable),
                Objects.requireNonNullElse(allowOther, AllowOther.AUTO));
    }
}
