package dev.lockstep.it.combination;

import dev.lockstep.block.open.Formats;
import java.util.List;
import java.util.Locale;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/// A choice in which the cases differ.
enum Dimension {
    STACK(labels(Stack.Kind.values())),
    OPERATION(labels(Operation.values())),
    /// The format of the guest's image.
    FORMAT(formats()),
    /// The format of the backing image of the guest's image.
    BACKING(Stream.concat(Stream.of("none"), formats())),
    /// The format of the other images: a target, a snapshot's overlay, a replica, or a quorum's last child.
    SECOND(formats()),
    STORAGE("sparse", "preallocated", "used-device", "nbd"),
    ENDING(labels(Ending.values())),
    /// The creation options that change an image's layout; see [Images].
    VARIANT("default", "mapped", "other"),
    CLUSTER("default", "smallest", "16k", "256k"),
    /// Whether the disk ends inside a cluster, and whether its backing image ends before it.
    SIZE("round", "ragged", "short-backing"),
    DISCARD("default", "unmap"),
    DETECT_ZEROES("default", "on", "unmap"),
    CACHE("default", "none", "writethrough", "directsync", "unsafe"),
    COPY_ON_READ("off", "on"),
    /// The size of the requests. With `churn`, the guest also writes and trims most of its disk repeatedly.
    REQUESTS("bytes", "sectors", "clusters", "megabytes", "mixed", "churn"),
    /// What the disk holds before the first request.
    CONTENT("holes", "zeroes", "data", "mixed"),
    FLUSH("never", "sometimes", "fua");

    private final String choices;

    Dimension(String... choices) {
        this(Stream.of(choices));
    }

    Dimension(Stream<String> choices) {
        this.choices = choices.collect(Collectors.joining(" "));
    }

    List<String> choices() {
        return List.of(choices.split(" "));
    }

    /// Returns the spelling of a constant in the name of a case.
    static String label(Enum<?> constant) {
        return constant.name().toLowerCase(Locale.ROOT).replace('_', '-');
    }

    static <E extends Enum<E>> E constant(Class<E> type, String label) {
        return Enum.valueOf(type, label.toUpperCase(Locale.ROOT).replace('-', '_'));
    }

    private static Stream<String> labels(Enum<?>[] constants) {
        return Stream.of(constants).map(Dimension::label);
    }

    private static Stream<String> formats() {
        return Stream.concat(Stream.of("raw"), Formats.names().stream());
    }
}
