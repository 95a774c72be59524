package dev.lockstep.control.disk;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.ImageFiles;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.control.lookup.ExportTable;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.NeededFiles;
import dev.lockstep.image.QcowFacts;
import dev.lockstep.image.switches.ImagePlace;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.image.switches.SwitchRecord;
import dev.lockstep.image.switches.SwitchStore;
import java.io.File;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Finds out which of a disk's files other images or the server's start command depend on.
final class OldImages {
    private final DiskServer server;
    private final List<Node> chain;
    private final List<String> files;
    private final List<String> nodes;
    private final List<String> written;
    private final List<String> partlyUsed;
    private final Set<String> withSnapshots = new HashSet<>();

    /// @param chain the disk's images before an operation
    OldImages(DiskServer server, List<Node> chain) throws IOException {
        this.server = server;
        this.chain = chain;
        List<String> lost = chain.stream()
                .flatMap(image -> ImageFiles.lostNames(server.graph(), image).stream())
                .toList();
        files = server.files(chain).stream().filter(it -> !lost.contains(it)).toList();
        written = server.files(chain.subList(0, 1));
        nodes = chain.stream().flatMap(server::parts).map(Node::name).toList();
        partlyUsed = server.files(chain.stream()
                .flatMap(server::parts)
                .filter(OldImages::isWindow)
                .toList());
        for (Node image : chain.stream().flatMap(server::parts).toList()) {
            if (image.bare() instanceof Qcow2Device qcow2
                    && !QcowFacts.of(qcow2).snapshots().isEmpty()) {
                withSnapshots.add(server.name(image));
            }
        }
    }

    private static boolean isWindow(Node node) {
        return node.driver().equals("raw")
                && node.children().values().stream()
                        .anyMatch(file -> file.size() > node.device().size());
    }

    /// Returns how many overlays this disk's snapshots have added.
    int ownOverlays() throws IOException {
        int depth = 0;
        while (depth + 1 < chain.size() && server.nodes().switches().isFormer(chain.get(depth + 1), chain.getFirst())) {
            depth++;
        }
        if (depth == 0 && chain.size() > 1 && !Files.exists(mergeMark(chain.getFirst()))) {
            throw new IOException(
                    "%s may be a template that other disks share. To overwrite it, pass it as --base; to leave it unchanged, use `lockstep disk pull`"
                            .formatted(server.name(chain.get(1))));
        }
        return depth;
    }

    /// Returns the file that distinguishes a repeated merge from a request to merge `base` into its template.
    Path mergeMark(Node base) {
        return DiskServer.stateFile(ImagePlace.of(server.name(base)).toString(), ".merged");
    }

    private boolean isFormer(String file, Node top) {
        try {
            return new NamedImage(SwitchStore.HOST, file, SwitchRecord.Start.NONE, true).leadsTo(server.name(top));
        } catch (IOException _) {
            return false;
        }
    }

    /// Returns another image that depends on a file, in the disk's directories or exported by this server, or null.
    @Nullable
    String otherUser(String file, Node top) throws IOException {
        NeededFiles needed = new NeededFiles();
        for (ExportTable.Entry export : server.names().exports().entries()) {
            Node image = server.chain(export.id()).getFirst();
            if (!image.name().equals(top.name())) {
                needed.add(server.graph(), image);
            }
        }
        files.stream()
                .flatMap(it -> Stream.of(it, ImagePlace.of(it).name()))
                .flatMap(it -> Stream.ofNullable(new File(it).getParentFile()))
                .distinct()
                .flatMap(it -> Stream.ofNullable(it.listFiles(File::isFile)).flatMap(Stream::of))
                .map(File::getPath)
                .filter(other -> files.stream().noneMatch(it -> DiskServer.isSame(it, other)) && !isFormer(other, top))
                .forEach(other -> needed.addUnchecked(new ImageSpec(other, null, false)));
        return needed.userOf(file);
    }

    /// Closes and reports the files that the disk no longer uses.
    void release(List<Node> after, DiskOperation operation) throws IOException {
        for (String name : nodes) {
            Node old = server.graph().node(name);
            try {
                if (old != null && server.graph().users(old).isEmpty()) {
                    server.graph().remove(old);
                }
            } catch (BlockException e) {
                operation.note("An old image has failed to close: " + e.getMessage());
            }
        }
        Node top = after.getFirst();
        boolean isRecorded = server.nodes().switches().isRecorded(top);
        if (!server.nodes().switches().isInStartCommand(top)) {
            operation.note("The server does not open this disk at its start. From now on, open the disk as %s."
                    .formatted(server.name(top)));
        }
        List<String> open = server.files(server.graph().nodes());
        for (String file : files) {
            if (open.stream().anyMatch(it -> DiskServer.isSame(it, file))) {
                continue;
            }
            String other = otherUser(file, top);
            if (!open.containsAll(withSnapshots)) {
                operation.note("Keep %s if you need the internal snapshots, which are not copied.".formatted(file));
            } else if (other != null) {
                operation.note("Keep %s: %s depends on it.".formatted(file, other));
            } else if (ImageFiles.hasOtherReader(file, false)) {
                operation.note("Keep %s: another program is reading it, perhaps through an overlay.".formatted(file));
            } else if (partlyUsed.contains(file)) {
                operation.note("Keep %s if it holds other data: the disk has used only a part of it.".formatted(file));
            } else if (isRecorded && (written.contains(file) || isFormer(file, top))) {
                operation.addDeletable(file);
            } else {
                operation.note("This disk no longer needs %s. Check that no other image or start command does."
                        .formatted(file));
            }
        }
    }
}
