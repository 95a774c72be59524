package dev.lockstep.control.quorum;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.format.FreshFile;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.luks.LuksHeader;
import dev.lockstep.block.luks.LuksVolume;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.OptionReader;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.Registry;
import dev.lockstep.block.quorum.Preparation;
import dev.lockstep.control.node.NodeCommands;
import dev.lockstep.image.NewImage;
import dev.lockstep.image.OneFileImage;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.OverlayRecords;
import dev.lockstep.image.QcowFacts;
import dev.lockstep.image.QedFacts;
import dev.lockstep.image.UserObjects;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;

/// Creates the image of a quorum's new child or a moved disk as a single file, with the settings of an existing one.
///
/// It first reads those settings and returns a [Preparation], because a child may be replaced in its own file.
///
/// @param models the children that can be read, the best model first
/// @param given further options of `img create` for the highest format
@SuppressWarnings("InvalidBlockTag")
public record ChildFormatter(
        Graph graph, NodeCommands nodes, Registry drivers, UserObjects objects, List<Node> models, Options given) {
    private static final int LUKS_HEADER_BYTES_MAX = 16 << 20;
    private static final List<String> QCOW2_SETTINGS =
            List.of("compat", "compression-type", "lazy-refcounts", "refcount-bits", "extended-l2");
    private static final List<String> CIPHER_SETTINGS =
            List.of("cipher-alg", "cipher-mode", "hash-alg", "ivgen-alg", "ivgen-hash-alg");

    @FunctionalInterface
    private interface Writer {
        void write(Graph graph, Gate file) throws IOException;
    }

    /// Returns the step that creates all formats of an image, the lowest first.
    ///
    /// @param name the name of the image's storage
    public Preparation plan(Options image, String name, long bytes) throws IOException {
        if (!(image.find("file") instanceof Options file)) {
            return Preparation.NONE;
        }
        if (!Formats.isFormat(ChildOptions.driver(image))) {
            return plan(file, name, end(image, bytes));
        }
        Preparation below =
                new ChildFormatter(graph, nodes, drivers, objects, models, Options.EMPTY).plan(file, name, 0);
        Writer writer = writer(image, name, bytes);
        return () -> {
            below.run();
            try (OpenImage opened = OpenImage.open(file, Inherited.NOTHING, drivers)) {
                writer.write(opened.graph(), opened.connect(false));
            }
        };
    }

    /// Returns how much of its file a `raw` node or a filter needs to provide a number of bytes.
    static long end(Options layer, long bytes) throws BlockException {
        OptionReader window = new OptionReader("the new child", layer);
        if (window.has("partition")) {
            throw window.invalid("give the partition's 'offset' and 'size' instead of its number");
        }
        return window.bytes("offset", 0) + window.bytes("size", bytes);
    }

    private Writer writer(Options image, String name, long bytes) throws IOException {
        String format = ChildOptions.driver(image);
        Gate model = model(image);
        if (format.equals("luks") && model != null) {
            LuksHeader header = LuksVolume.header(model, 0);
            if (header.payloadBytes() <= LUKS_HEADER_BYTES_MAX) {
                // The copy keeps all passwords, and needs no more space than the model.
                ByteBuffer copy = ByteBuffer.allocate((int) header.payloadBytes());
                model.read(0, copy);
                return (_, file) -> {
                    FreshFile.setExactLength(file, header.payloadBytes() + bytes);
                    file.write(0, copy.flip(), WriteFlag.DURABLE);
                };
            }
        }
        NewImage created = NewImage.of(
                format,
                settings(image, model).with("size", new Option.Whole(bytes)),
                new NewImage.Unchecked(name, objects));
        return (within, file) -> {
            created.write(new OneFileImage(file, name));
            OverlayRecords.created(created, name, within, file);
        };
    }

    /// Returns the file of an open image that has the same format and secret, or null.
    private @Nullable Gate model(Options image) {
        for (Node top : models) {
            for (Node node = top; node != null; node = ChildOptions.child(graph, node, "file")) {
                Options known = nodes.described(node);
                if (node.driver().equals(ChildOptions.driver(image))
                        && Stream.of("key-secret", "encrypt.key-secret")
                                .allMatch(key -> Objects.equals(known.find(key), image.find(key)))) {
                    return node.children().get("file");
                }
            }
        }
        return null;
    }

    /// Returns the options of `img create` for an image.
    private Options settings(Options image, @Nullable Gate model) throws BlockException {
        Options settings = given;
        if (image.find("key-secret") instanceof Option.Text secret) {
            settings = settings.with("key-secret", secret);
        }
        if (image.find("encrypt.key-secret") instanceof Option.Text secret) {
            settings = settings.with("encrypt.format", "luks").with("encrypt.key-secret", secret);
        }
        return switch (ChildOptions.driver(image)) {
            case "vpc" -> settings.with("force_size", "on");
            case "qed" ->
                model == null
                        ? settings
                        : settings.with(
                                "cluster_size",
                                new Option.Whole(QedFacts.read(model).clusterBytes()));
            case "qcow2" -> model == null ? settings : withLayout(settings, QcowFacts.read(model));
            default -> settings;
        };
    }

    private static Options withLayout(Options given, QcowFacts model) {
        Options settings = given.with("cluster_size", new Option.Whole(model.clusterBytes()));
        JsonNode facts = model.specific();
        for (String key : QCOW2_SETTINGS) {
            settings = with(settings, key.replace('-', '_'), facts.path(key));
        }
        for (String key : CIPHER_SETTINGS) {
            settings = with(settings, "encrypt." + key, facts.path("encrypt").path(key));
        }
        return settings;
    }

    private static Options with(Options settings, String key, JsonNode value) {
        return value.isMissingNode()
                ? settings
                : settings.with(key, value.isBoolean() ? (value.asBoolean() ? "on" : "off") : value.asString());
    }
}
