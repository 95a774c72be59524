package dev.lockstep.image;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Opened;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.Registry;
import dev.lockstep.block.quorum.QuorumDevice;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;

/// The notes in the states of an image's quorums, which show that a disk has left them. Unlike a switch record, a note
/// is found on any host and under any names of the children. No server follows it.
public record QuorumNotes(List<QuorumDevice> quorums) {
    /// Finds the quorums that store an image, without those of its backing images.
    public static QuorumNotes of(Graph graph, Node image) {
        if (image.bare() instanceof QuorumDevice quorum) {
            return new QuorumNotes(List.of(quorum));
        }
        return new QuorumNotes(image.children().entrySet().stream()
                .filter(edge -> !edge.getKey().equals("backing"))
                .flatMap(edge -> Stream.ofNullable(graph.target(edge.getValue())))
                .flatMap(child -> of(graph, child).quorums.stream())
                .toList());
    }

    /// Opens an image, and durably deletes its notes. Returns whether it had any.
    public static boolean forget(Options image, Registry drivers) throws IOException {
        Graph graph = new Graph();
        try (Opened opened = drivers.open(graph, image, Inherited.NOTHING)) {
            QuorumNotes notes = of(graph, opened.root());
            boolean hadAny =
                    notes.quorums.stream().anyMatch(it -> !it.switchedTo().isEmpty());
            notes.delete();
            return hadAny;
        }
    }

    /// Returns these notes without those of the quorums that another image has too.
    public QuorumNotes without(QuorumNotes others) {
        List<QuorumDevice> rest = new ArrayList<>(quorums);
        rest.removeAll(others.quorums);
        return new QuorumNotes(rest);
    }

    /// Stores durably that the disk's later writes go to an image on this host.
    ///
    /// @param name the image's name; empty if it has none
    public void write(String name) throws IOException {
        for (QuorumDevice quorum : quorums) {
            String host = Files.readString(Path.of("/proc/sys/kernel/hostname")).strip();
            String image = name.isEmpty() ? "a temporary node" : name;
            quorum.setSwitchedTo("%s on host %s".formatted(image, host));
        }
    }

    /// Stores durably that the quorums have all of the disk's writes.
    public void delete() throws BlockException {
        for (QuorumDevice quorum : quorums) {
            quorum.setSwitchedTo("");
        }
    }

    /// If a disk has left a quorum, rejects a command that writes, and warns one that reads.
    public void check(boolean writes) throws BlockException {
        for (QuorumDevice quorum : quorums) {
            if (quorum.switchedTo().isEmpty()) {
                continue;
            }
            String fact = "the quorum is outdated: its disk has switched to " + quorum.switchedTo();
            if (writes) {
                throw new BlockException(
                        Kind.INVALID,
                        fact
                                + ". Use the former start command there, or name that image at its present path. If the"
                                + " quorum is its backing image, first store the children's new names with `lockstep img"
                                + " rebase -u`. To give up that image and its writes, stop the disk's server, and run"
                                + " `lockstep disk forget` with the quorum's name");
            }
            System.err.println("warning: " + fact);
        }
    }
}
