package dev.lockstep.cli.quorum.host;

import dev.lockstep.block.copy.Comparison;
import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.quorum.state.HostStates;
import dev.lockstep.block.quorum.state.LocalSite;
import dev.lockstep.block.quorum.state.StateCopy;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.QuorumTree;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.OptionalLong;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.jspecify.annotations.Nullable;

/// The checks that the children of a new quorum must pass. One thread at a time uses an instance.
public final class NewDisk {
    private static final Inherited READING = Inherited.NOTHING.withReadOnly(true);
    private static final Duration WAIT = Duration.ofSeconds(10);

    private @Nullable FutureTask<?> check;

    /// Two children have different data.
    private static final class Difference extends IOException {
        private static final long serialVersionUID = 1;

        Difference(String message) {
            super(message);
        }
    }

    /// Checks the children on all hosts before the first start. A comparison may take hours, so it continues in the
    /// background while this method fails, and a difference is reported until the service is restarted.
    void awaitCopies(Layout layout, HostOptions options) throws IOException, InterruptedException {
        List<String> sources =
                layout.members().children().stream().map(options::sourceOf).toList();
        if (check == null) {
            check = new FutureTask<>(() -> {
                // `create` has compared the children of a single host.
                if (layout.hosts().size() > 1) {
                    requireEqualData(sources, withData(sources));
                }
                return requireCopies(sources);
            });
            Thread.ofVirtual().name("quorum-comparison").start(check);
        }
        try {
            Object _ = check.get(WAIT.toNanos(), TimeUnit.NANOSECONDS);
            check = null;
        } catch (TimeoutException _) {
            throw new IOException("several children have data, and are being compared");
        } catch (ExecutionException e) {
            if (e.getCause() instanceof Difference found) {
                throw new IOException(
                        "%s. Then restart the quorum on %s".formatted(found.getMessage(), layout.server()));
            }
            check = null;
            throw e.getCause() instanceof IOException cause ? cause : new IOException(e.getCause());
        }
    }

    /// Fails if two children have different data, because the quorum would take images that merely resemble each other
    /// for copies. Those of an earlier quorum may differ, because their state shows which is current.
    ///
    /// If no child has such a state, this host's is deleted: it is left from a quorum that has been dissolved.
    ///
    /// @param sources the paths and URIs of the children
    /// @param withData those that are not blank
    public static void requireEqualData(List<String> sources, List<String> withData) throws IOException {
        int withState = 0;
        for (String source : withData) {
            withState += hasState(source) ? 1 : 0;
        }
        if (withState < withData.size()) {
            for (String other : withData.subList(1, withData.size())) {
                requireEqual(withData.getFirst(), other);
            }
        }
        if (withState == 0) {
            HostStates.usual().forget(sources);
        }
    }

    /// Fails if the remaining children of a quorum that has been served are all new, because they would open as a new,
    /// empty quorum.
    static void requireUsed(List<String> sources) throws IOException {
        List<String> unused = new ArrayList<>();
        for (String source : sources) {
            try {
                if (hasState(source) || !withData(List.of(source)).isEmpty()) {
                    return;
                }
                unused.add(source);
            } catch (IOException _) {
                // The quorum reports a child that does not open.
            }
        }
        if (!unused.isEmpty()) {
            throw new IOException(
                    "the children within reach are blank: %s. Start the quorum on the hosts that have the data"
                            .formatted(String.join(", ", unused)));
        }
    }

    private static OpenImage open(String source) throws IOException {
        return OpenImage.open(QuorumTree.child(source), READING, Drivers.all());
    }

    private static List<String> withData(List<String> sources) throws IOException {
        List<String> found = new ArrayList<>();
        for (String source : sources) {
            try (OpenImage image = open(source)) {
                if (!BlankCheck.isBlank(image.connect(true), /* needsProof= */ false)) {
                    found.add(source);
                }
            }
        }
        return found;
    }

    private static boolean hasState(String source) throws IOException {
        try (OpenImage image = open(source)) {
            ImageSite.Provider export = image.find(ImageSite.Provider.class);
            ImageSite site = export == null ? LocalSite.of(Path.of(source)) : export.site();
            return site != null
                    && site.inspect(false).has(ImageSite.Trait.STATE)
                    && new StateCopy(site, source).read().record() != null;
        }
    }

    private static void requireEqual(String first, String second) throws IOException {
        try (OpenImage left = open(first);
                OpenImage right = open(second)) {
            Gate ours = left.connect(true);
            Gate theirs = right.connect(true);
            long bytes = Math.min(ours.size(), theirs.size());
            OptionalLong offset = new Comparison(ours, theirs, bytes, CopyOptions.DEFAULT).run();
            if (offset.isPresent()) {
                throw new Difference(
                        "%s and %s both have data, and differ at offset %d. Put a blank image in place of the one that you do not need"
                                .formatted(first, second, offset.getAsLong()));
            }
        }
    }

    /// Fails unless all children open, and each is blank or resembles the others. It writes nothing.
    ///
    /// @param sources their paths and URIs
    /// @return the size of the quorum in bytes
    public static long requireCopies(List<String> sources) throws IOException {
        Options quorum = QuorumTree.withoutRepairs(OpenQuorum.tree(sources, sources.size()));
        try (OpenImage image = OpenImage.open(quorum, READING, Drivers.all())) {
            return image.image().device().size();
        }
    }

    /// Fails for a format that a quorum with several hosts cannot have.
    public static void requireRaw(String format) throws IOException {
        if (!format.equals("raw")) {
            throw new IOException(
                    "a quorum with children on other hosts must be raw, not %s. Convert the disk with `lockstep img convert`"
                            .formatted(format));
        }
    }
}
