package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.DiskFormat;
import dev.lockstep.block.format.DiskFormat.NewDisk;
import dev.lockstep.block.format.DiskFormat.Setting;
import dev.lockstep.block.open.OptionReader;
import java.io.IOException;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/// An image of a [DiskFormat] to create.
///
/// @param settings the options that have a value, in the format's order
record NewOfFormat(DiskFormat format, long bytes, Map<String, String> settings) implements NewImage {
    private static final String BACKING_FILE = "backing_file";
    private static final String BACKING_FORMAT = "backing_fmt";

    static NewOfFormat read(DiskFormat format, OptionReader options, Context below) throws IOException {
        Map<String, String> settings = new LinkedHashMap<>();
        for (Setting setting : format.settings()) {
            String value = value(setting, options);
            if (value != null) {
                settings.put(setting.name(), value);
            }
        }
        long size = options.bytes("size", -1);
        options.finish();
        long bytes = below.length(options, size, settings.get(BACKING_FILE), settings.get(BACKING_FORMAT));
        return new NewOfFormat(format, bytes, settings);
    }

    private static @Nullable String value(Setting setting, OptionReader options) throws BlockException {
        if (!options.has(setting.name())) {
            return setting.initial();
        }
        return switch (setting.kind()) {
            case TEXT -> options.text(setting.name());
            case TRUTH -> options.bool(setting.name(), false) ? "on" : "off";
            case SIZE -> Long.toString(options.bytes(setting.name(), 0));
        };
    }

    /// The text of `-o help`.
    static String help(DiskFormat format) {
        return format.settings().stream()
                .map(setting ->
                        "  %-22s - %s%n".formatted(setting.name() + "=" + label(setting.kind()), setting.help()))
                .sorted()
                .collect(Collectors.joining("", "", "  size=<size>            - Virtual disk size\n"));
    }

    private static String label(Setting.Kind kind) {
        return switch (kind) {
            case TEXT -> "<str>";
            case TRUTH -> "<bool>";
            case SIZE -> "<size>";
        };
    }

    @Override
    public @Nullable String backingFile() {
        return settings.get(BACKING_FILE);
    }

    @Override
    public String announcement(String file) {
        return "Formatting '%s', fmt=%s size=%d%s"
                .formatted(
                        file,
                        format.name(),
                        bytes,
                        settings.entrySet().stream()
                                .map(each -> " %s=%s".formatted(each.getKey(), each.getValue()))
                                .collect(Collectors.joining()));
    }

    @Override
    public void write(ImageFiles files) throws IOException {
        String name = files.filename().substring(files.filename().lastIndexOf('/') + 1);
        format.create(new NewDisk(files.file(), name, bytes, settings, files));
    }
}
