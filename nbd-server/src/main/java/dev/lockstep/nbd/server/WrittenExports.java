package dev.lockstep.nbd.server;

import dev.lockstep.block.Attempts;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import java.io.Flushable;
import java.io.IOException;
import java.util.HashMap;
import java.util.Map;

/// The exports that a stopping server flushes.
final class WrittenExports {
    private WrittenExports() {}

    /// Lists the writable exports that have had a request, by name. An export whose gate its owner has failed is
    /// omitted.
    static Map<String, Flushable> of(Exports exports) {
        Map<String, Flushable> disks = new HashMap<>();
        for (Export export : exports.list()) {
            if (!export.readOnly()
                    && export.root().failure() == null
                    && export.statistics().idleNanos() >= 0) {
                disks.put("export '%s'".formatted(export.name()), export.root()::flush);
            }
        }
        return disks;
    }

    /// Flushes each, even if another fails.
    static void flush(Exports exports) throws IOException {
        Attempts<IOException> attempts = new Attempts<>(IOException.class);
        of(exports).values().forEach(disk -> attempts.make(disk::flush));
        attempts.finish();
    }
}
