package dev.lockstep.control.disk;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.bitmap.DirtyBitmap;
import dev.lockstep.block.file.ImageFiles;
import dev.lockstep.block.graph.EncryptionRule;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Options;
import dev.lockstep.control.node.DiskSwitches;
import dev.lockstep.image.BaseRule;
import dev.lockstep.image.ReplicatedDisk;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.stream.IntStream;
import org.jspecify.annotations.Nullable;

/// The steps of each operation. An operation whose result is still in place succeeds, so it can be repeated.
final class DiskSteps {
    private final DiskServer server;
    private final DiskRequest request;
    private final DiskOperation operation;

    /// The disk's images before the operation.
    private final List<Node> chain;
    private final Node top;

    DiskSteps(DiskServer server, DiskRequest request, DiskOperation operation) throws IOException {
        this.server = server;
        this.request = request;
        this.operation = operation;
        chain = server.chain(request.disk());
        top = chain.getFirst();
    }

    void run() throws IOException, InterruptedException {
        server.nodes().requireFree(top);
        if (top.device().capabilities().readOnly() && request.type() != DiskRequest.Type.PULL) {
            throw new IOException("its image is served read-only. Use `lockstep img` on it instead");
        }
        if (top.driver().equals("snapshot")
                && (request.type() != DiskRequest.Type.MOVE
                        || DiskServer.isSame(String.valueOf(request.image()), server.name(top)))) {
            throw new IOException("the server discards its writes on exit (--snapshot). To keep them, run"
                    + " `lockstep disk move --force` with a new file");
        }
        if (request.type() == DiskRequest.Type.SNAPSHOT || request.type() == DiskRequest.Type.PULL) {
            ImageFiles.requireNames(server.graph(), top);
        }
        OldImages old = new OldImages(server, chain);
        switch (request.type()) {
            case MOVE -> toNewImage(false);
            case SNAPSHOT -> toNewImage(true);
            case MERGE -> merge(old);
            case PULL -> pull();
        }
        List<Node> after = server.chain(request.disk());
        ImageFiles.requireNames(server.graph(), after.getFirst());
        // A flush through the export's edge could take an error that is meant for the guest.
        after.getFirst().device().flush();
        old.release(after, operation);
    }

    private void toNewImage(boolean isOverlay) throws IOException, InterruptedException {
        try (NewTarget target = new NewTarget(server, request, operation, chain)) {
            if (target.isServed() && (isOverlay ? mayBeSnapshot() : chain.size() == 1 || request.shallow())) {
                ImageFiles.requireNames(server.graph(), top);
                if (isOverlay && ReplicatedDisk.hasOwnData(new Gate(top.device()))) {
                    throw new IOException(
                            ("the disk already uses %s, and has written to it, so %s lacks those writes. Choose"
                                            + " another name, or run `lockstep disk merge` and delete the overlay first")
                                    .formatted(request.image(), server.name(chain.get(1))));
                }
                operation.note("The disk already uses %s.".formatted(request.image()));
                return;
            }
            Node backing = isOverlay ? top : request.shallow() && chain.size() > 1 ? chain.get(1) : null;
            Options options = target.options(backing != null);
            requireEncryption(
                    isOverlay ? null : backing,
                    String.valueOf(request.image()),
                    DiskServer.secret(options).isPresent());
            Node created = target.create(options, backing);
            if (isOverlay) {
                operation.checkCancelled();
                target.publish();
                server.nodes().own(created);
                copyBitmaps(
                        created,
                        List.of(action(
                                "blockdev-snapshot",
                                Map.of("node", top.name(), "overlay", created.name(), "decrypt", request.decrypt()))));
            } else {
                operation.runJob(
                        "blockdev-mirror",
                        Map.of(
                                "device",
                                top.name(),
                                "target",
                                created.name(),
                                "sync",
                                backing == null ? "full" : "top",
                                "force",
                                true,
                                "decrypt",
                                request.decrypt()),
                        () -> {
                            target.publish();
                            copyBitmaps(created, List.of());
                        });
            }
        }
    }

    /// Whether the top image can be the result of a snapshot. Only a recorded disk shows that it is not.
    private boolean mayBeSnapshot() throws IOException {
        DiskSwitches switches = server.nodes().switches();
        return chain.size() > 1 && (!switches.isRecorded(top) || switches.isFormer(chain.get(1), top));
    }

    private void merge(OldImages old) throws IOException, InterruptedException {
        int depth = request.image() == null ? old.ownOverlays() : depthOf(request.image());
        if (depth == 0) {
            operation.note("No overlay is left to merge.");
            return;
        }
        Node base = chain.get(depth);
        String name = server.name(base);
        ImageFiles.requireNames(server.graph(), base);
        requireEncryption(base, name, EncryptionRule.encryptsWrites(base));
        if (base.device().size() > top.device().size()) {
            throw new IOException("%s is larger than the disk. Use `lockstep disk pull` instead".formatted(name));
        }
        String other = request.force() ? null : old.otherUser(name, top);
        if (other != null) {
            throw new IOException(
                    "%s also depends on %s. Use `lockstep disk pull`, or pass --force to destroy that image"
                            .formatted(other, name));
        } else if (!request.force() && ImageFiles.hasOtherReader(name, true)) {
            throw new IOException("another program is reading %s, perhaps through an overlay. Use `lockstep disk pull`"
                    .formatted(name));
        }
        if (request.force()) {
            for (Node changed : chain.subList(1, depth + 1)) {
                List<String> _ = BaseRule.release(server.nodes().nodeNames().asChild(changed), null);
            }
        }
        if (request.image() == null && depth + 1 < chain.size()) {
            DiskServer.store(old.mergeMark(base), name);
        }
        try {
            operation.runJob(
                    "block-commit",
                    Map.of("device", top.name(), "base-node", base.name(), "decrypt", request.decrypt()),
                    () -> copyBitmaps(server.chain(request.disk()).get(depth), List.of()));
        } catch (QmpException | BlockException e) {
            // The job has not started.
            throw new IOException(
                    "%s. If %s cannot be written, use `lockstep disk pull`".formatted(e.getMessage(), name), e);
        } catch (IOException e) {
            operation.note("%s may be partly overwritten, and is valid only below its overlays.".formatted(name));
            throw e;
        }
    }

    private void pull() throws IOException, InterruptedException {
        int depth = request.image() == null ? chain.size() : depthOf(request.image());
        if (depth <= 1) {
            operation.note("No backing image is left to pull.");
            return;
        }
        requireEncryption(
                depth < chain.size() ? chain.get(depth) : null, server.name(top), EncryptionRule.encryptsWrites(top));
        operation.runJob(
                "block-stream",
                Map.of("device", top.name(), "bottom", chain.get(depth - 1).name(), "decrypt", request.decrypt()),
                () -> {});
    }

    /// The word `quorum` selects the first image that is one, whatever its node's name is.
    private int depthOf(String image) throws IOException {
        return IntStream.range(0, chain.size())
                .filter(depth -> DiskServer.isSame(image, server.name(chain.get(depth)))
                        || (image.equals("quorum")
                                && server.name(chain.get(depth)).startsWith("quorum ")))
                .findFirst()
                .orElseThrow(() -> new IOException(
                        "%s is not among the images that `lockstep disk status` lists".formatted(image)));
    }

    /// @param base the highest image whose data the target does not receive, or null
    private void requireEncryption(@Nullable Node base, String target, boolean isTargetEncrypted) throws IOException {
        if (EncryptionRule.isEncrypted(top, base) && !isTargetEncrypted && !request.decrypt()) {
            throw EncryptionRule.refusal(target, EncryptionRule.DECRYPT_OPTION);
        }
    }

    /// Gives the dirty bitmaps to an image that receives all writes from now on, in one transaction with `last`.
    private void copyBitmaps(Node target, List<Map<String, ?>> last) throws IOException, InterruptedException {
        List<Map<String, ?>> actions = new ArrayList<>();
        String node = target.name();
        for (DirtyBitmap bitmap : top.bitmaps().all()) {
            String name = bitmap.name();
            if (target.bitmaps().find(name) != null) {
                actions.add(action("block-dirty-bitmap-remove", Map.of("node", node, "name", name)));
            }
            actions.add(action(
                    "block-dirty-bitmap-add",
                    Map.of(
                            "node",
                            node,
                            "name",
                            name,
                            "granularity",
                            bitmap.granularity(),
                            "persistent",
                            bitmap.isPersistent(),
                            "disabled",
                            !bitmap.isEnabled())));
            actions.add(action(
                    "block-dirty-bitmap-merge",
                    Map.of(
                            "node",
                            node,
                            "target",
                            name,
                            "bitmaps",
                            List.of(Map.of("node", top.name(), "name", name)))));
        }
        actions.addAll(last);
        try {
            server.execute("transaction", Map.of("actions", actions));
        } catch (IOException e) {
            if (actions.size() == last.size()) {
                throw e;
            }
            server.execute("transaction", Map.of("actions", last));
            operation.note(
                    "The dirty bitmaps are not copied: %s. The next `lockstep backup run` needs --same-disk, and copies everything."
                            .formatted(e.getMessage()));
        }
    }

    private static Map<String, ?> action(String type, Map<String, ?> data) {
        return Map.of("type", type, "data", data);
    }
}
