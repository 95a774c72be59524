package dev.lockstep.control.export;

import dev.lockstep.export.fuse.FuseOptions;
import dev.lockstep.export.fuse.FuseOptions.AllowOther;
import dev.lockstep.qmp.QmpException;
import java.nio.file.Path;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/// The arguments of `block-export-add` for FUSE.
record FuseArguments(
        @Nullable String mountpoint,
        @Nullable Boolean growable,
        @Nullable AllowOther allowOther) {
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
