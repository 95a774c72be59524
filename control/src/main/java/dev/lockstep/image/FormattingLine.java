package dev.lockstep.image;

import dev.lockstep.block.qcow2.create.CreateOptions;
import dev.lockstep.block.qcow2.create.Preallocation;
import org.jspecify.annotations.Nullable;

/// The `Formatting ...` line that QEMU's programs print before they create an image. Scripts parse
/// it, so the options are in QEMU's order.
public final class FormattingLine {
    private final StringBuilder text;

    private FormattingLine(String file, String format) {
        text = new StringBuilder("Formatting '%s', fmt=%s".formatted(file, format));
    }

    /// Returns the line for a qcow2 image.
    ///
    /// @param secret the ID of its password, if it is encrypted
    /// @param compat the version as the user wrote it
    public static String of(String file, CreateOptions o, @Nullable String secret, @Nullable String compat) {
        return new FormattingLine(file, "qcow2")
                .add("encrypt.format", secret == null ? null : "luks")
                .add("encrypt.key-secret", secret)
                .add("cluster_size", o.clusterSize())
                .add("extended_l2", onOff(o.extendedL2()))
                .add(
                        "preallocation",
                        o.preallocation() == Preallocation.OFF
                                ? null
                                : o.preallocation().label())
                .add("compression_type", o.compressionType().label())
                .add("size", o.size())
                .add("compat", compat)
                .add("backing_file", o.backingFile())
                .add("backing_fmt", o.backingFormat())
                .add("data_file", o.dataFile())
                .add("data_file_raw", o.dataFileRaw() ? "on" : null)
                .add("lazy_refcounts", onOff(o.lazyRefcounts()))
                .add("refcount_bits", o.refcountBits())
                .text
                .toString();
    }

    private FormattingLine add(String key, @Nullable Object value) {
        if (value != null) {
            text.append(' ').append(key).append('=').append(value);
        }
        return this;
    }

    private static String onOff(boolean value) {
        return value ? "on" : "off";
    }
}
