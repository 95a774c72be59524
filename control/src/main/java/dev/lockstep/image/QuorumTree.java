package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.OptionReader;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.QuorumOpener;
import dev.lockstep.block.open.Registry;
import dev.lockstep.block.quorum.QuorumEvent;
import java.io.IOException;
import java.util.ArrayList;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.IntStream;
import org.jspecify.annotations.Nullable;

/// The options of a `quorum` node.
@SuppressWarnings("InvalidBlockTag")
public record QuorumTree(Options options) {
    /// Returns the quorum that stores an image, or null if there is none.
    public static @Nullable QuorumTree find(Options image) {
        if (is(image)) {
            return new QuorumTree(image);
        }
        return image.find("file") instanceof Options file ? find(file) : null;
    }

    /// Returns whether the options state that an image has no format. That is false if it is to be probed.
    public static boolean isRaw(Options image) {
        return image.find("driver") instanceof Option.Text(String driver) && !Formats.isFormat(driver);
    }

    static boolean is(Options node) {
        return new Option.Text("quorum").equals(node.find("driver"));
    }

    /// Returns the options of each child.
    ///
    /// @throws BlockException if a child is the name of a node
    public List<Options> children() throws BlockException {
        Collection<Option> given = switch (options.find("children")) {
            case Option.Items(List<Option> items) -> items;
            case Options numbered ->
                IntStream.range(0, numbered.values().size())
                        .mapToObj(index -> numbered.values().getOrDefault(Integer.toString(index), Options.EMPTY))
                        .toList();
            case null, default -> List.of();
        };
        List<Options> children = new ArrayList<>();
        for (Option child : given) {
            children.add(
                    switch (child) {
                        case Options tree -> tree;
                        case Option.Text(String name) when ImageName.hasProtocol(name) -> child(name);
                        default ->
                            throw new BlockException(
                                    BlockException.Kind.INVALID,
                                    "the quorum's child %s is not defined: give its options"
                                            .formatted(JsonOptions.json(child)));
                    });
        }
        return children;
    }

    /// Returns the options of a child from its path, URI or `json:` name. Its format is never probed.
    public static Options child(String name) throws BlockException {
        try {
            Options tree = ImageText.parse(name);
            return tree.find("driver") == null ? ImageName.withFormat(tree, "raw") : tree;
        } catch (IllegalArgumentException e) {
            throw new BlockException(BlockException.Kind.INVALID, String.valueOf(e.getMessage()), e);
        }
    }

    /// Removes the automatic repairs from all quorums of an image, so that reads do not change it.
    public static Options withoutRepairs(Options image) {
        Map<String, Option> values = new LinkedHashMap<>(
                (is(image) ? image.with("rewrite-corrupted", "off").without("resync") : image).values());
        values.replaceAll((_, value) -> childWithoutRepairs(value));
        return new Options(values);
    }

    private static Option childWithoutRepairs(Option option) {
        return switch (option) {
            case Options node -> withoutRepairs(node);
            case Option.Items(List<Option> items) ->
                new Option.Items(
                        items.stream().map(QuorumTree::childWithoutRepairs).toList());
            default -> option;
        };
    }

    /// Fails if a format lies above a repairing quorum whose children do not agree on the format's tables. Images
    /// that were written separately store the same data at different offsets, so a repair would mix them.
    ///
    /// Reads the tables and changes nothing. Does nothing for any other image.
    public static void requireOneLayout(Options image, Inherited inherited, Registry drivers) throws BlockException {
        QuorumTree quorum = find(image);
        if (quorum == null
                || !(image.find("driver") instanceof Option.Text(String format))
                || !Formats.isFormat(format)
                || !new OptionReader("the quorum", quorum.options).bool("rewrite-corrupted", false)) {
            return;
        }
        AtomicBoolean undecided = new AtomicBoolean();
        Registry watched = drivers.with(
                "quorum",
                new QuorumOpener(event -> undecided.compareAndSet(false, event instanceof QuorumEvent.Failure)));
        Options alone = withoutRepairs(image).without("read-only").with("backing", new Option.Nothing());
        try (OpenImage opened = OpenImage.open(alone, inherited.withReadOnly(true), watched)) {
            Gate disk = opened.connect(true);
            for (long offset = 0; offset < disk.size(); ) {
                offset = disk.extents(offset, disk.size() - offset).getLast().end();
            }
        } catch (IOException e) {
            // Any other failure recurs when the caller opens the image.
            if (undecided.get()) {
                throw new BlockException(
                        BlockException.Kind.INVALID,
                        ("cannot open the quorum with repair: its children do not agree on the %s metadata (%s). If they"
                                        + " are separate images, give each child its format with --image-opts."
                                        + " Otherwise run `lockstep quorum verify`, or omit repair")
                                .formatted(format, e.getMessage()),
                        e);
            }
        }
    }
}
