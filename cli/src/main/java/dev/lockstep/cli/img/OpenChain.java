package dev.lockstep.cli.img;

import dev.lockstep.block.Attempts;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.format.ContentId;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Opened;
import dev.lockstep.block.open.Options;
import dev.lockstep.image.BaseRule;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.NeededFiles;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.TemplateExtension;
import dev.lockstep.image.switches.ReplicaState;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// A backing chain that is opened with one of its lower images writable.
final class OpenChain implements AutoCloseable {
    private final Graph graph;

    /// From the top image down to the base.
    private final Deque<Opened> images;

    /// The headers of [#images].
    private final List<ImageFacts> committed;

    private final Gate topGate;
    private final Gate baseGate;
    private final int layers;

    private OpenChain(Graph graph, Deque<Opened> images, List<ImageFacts> committed) {
        this.committed = committed;
        this.graph = graph;
        this.images = images;
        layers = images.size() - 1;
        topGate = graph.connect(images.getFirst().root(), true);
        baseGate = graph.connect(images.getLast().root(), false);
    }

    /// Opens a chain.
    ///
    /// @param spec the top image
    /// @param name the image to make writable, or null for the top's direct backing image
    /// @param topReadOnly whether the top image is opened read-only
    static OpenChain open(ImageSpec spec, @Nullable String name, String cache, boolean topReadOnly)
            throws BlockException {
        List<ImageFacts> chain = ImageFacts.chain(spec, false);
        int layers = name == null ? 1 : find(chain, name);
        if (chain.size() == 1 && name == null) {
            throw new BlockException(Kind.INVALID, "Image does not have a backing file");
        }
        if (layers < 1) {
            throw new BlockException(
                    Kind.INVALID, "Did not find '%s' in the backing chain of '%s'".formatted(name, spec.text()));
        }
        List<ImageFacts> committed = chain.subList(0, layers + 1);
        for (int index = 0; index < layers; index++) {
            if (name == null) {
                // The base is written on the image's word alone.
                ImageSpec _ = chain.get(index).backing(false);
            }
            BaseRule.check(chain.get(index + 1).spec().tree(), files(committed));
        }
        ReplicaState.requireNone(committed.getLast().spec().tree());
        Inherited writable = Images.inherited(false, cache, false);
        Graph graph = new Graph();
        Deque<Opened> images = new ArrayDeque<>();
        boolean done = false;
        try {
            // One at a time, because a tree of options cannot be as deep as a chain.
            for (int index = layers; index >= 0; index--) {
                Options tree = chain.get(index).spec().tree();
                if (index < layers) {
                    tree = tree.with("backing", images.getFirst().root().name());
                }
                boolean readOnly = index < layers && (index > 0 || topReadOnly);
                images.push(Images.drivers(spec).open(graph, tree, writable.withReadOnly(readOnly)));
                TemplateExtension.requireWholeBacking(images.getFirst().root());
            }
            done = true;
            return new OpenChain(graph, images, committed);
        } finally {
            if (!done) {
                closeAll(images);
            }
        }
    }

    private static void closeAll(Deque<Opened> images) throws BlockException {
        Attempts<BlockException> attempts = new Attempts<>(BlockException.class);
        images.forEach(image -> attempts.make(image::close));
        attempts.finish();
    }

    /// Returns the index of the backing image with this name, or -1. A relative name is also resolved
    /// against the directory of the image above.
    private static int find(List<ImageFacts> chain, String name) {
        for (int index = 1; index < chain.size(); index++) {
            ImageFacts above = chain.get(index - 1);
            String full = chain.get(index).file();
            if (name.equals(above.backingFile())
                    || name.equals(full)
                    || NeededFiles.isSameFile(name, full)
                    || NeededFiles.isSameFile(above.fullBackingName(name), full)) {
                return index;
            }
        }
        return -1;
    }

    private static List<String> files(List<ImageFacts> chain) {
        return chain.stream().flatMap(it -> it.referrer().places().stream()).toList();
    }

    /// Lets the base be written again although the images above it still name it.
    void noteCommitted(boolean isEmptied) {
        BaseRule.committed(
                committed.getFirst().spec().tree(),
                files(committed),
                committed.getLast().spec().tree(),
                isEmptied);
    }

    /// Returns the top image.
    Node top() {
        return images.getFirst().root();
    }

    Node base() {
        return images.getLast().root();
    }

    /// Returns the ID by which the image above the base recognises it.
    ContentId baseId() {
        return ContentId.between(
                List.copyOf(images).get(layers - 1).root(), images.getLast().root());
    }

    /// Returns a read-only edge to the top image.
    Gate topGate() {
        return topGate;
    }

    /// Returns a writable edge to the base.
    Gate baseGate() {
        return baseGate;
    }

    /// Returns the number of images above the base.
    int layers() {
        return layers;
    }

    /// Fails if the files of an image in the chain are cut off.
    void requireComplete() throws BlockException {
        OpenImage.requireComplete(graph, top(), Long.MAX_VALUE);
    }

    /// Warns about writable files whose format was detected as raw.
    void warnOfGuesses() {
        images.reversed().forEach(OpenImage::warnOfGuesses);
    }

    @Override
    public void close() throws BlockException {
        graph.disconnect(topGate);
        graph.disconnect(baseGate);
        closeAll(images);
    }
}
