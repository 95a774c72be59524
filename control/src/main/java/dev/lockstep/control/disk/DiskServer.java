package dev.lockstep.control.disk;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.Urls;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.Registry;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.control.node.ImageChain;
import dev.lockstep.control.node.NodeCommands;
import dev.lockstep.control.quorum.ChildOptions;
import dev.lockstep.image.NeededFiles;
import dev.lockstep.image.QuorumName;
import dev.lockstep.image.UserObjects;
import dev.lockstep.image.switches.ImagePlace;
import dev.lockstep.image.switches.SwitchStore;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpServer;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.UUID;
import java.util.stream.Stream;
import tools.jackson.databind.JsonNode;

/// The parts of a daemon that the operations on its disks use.
@SuppressWarnings("InvalidBlockTag")
public record DiskServer(QmpServer monitor, Names names, NodeCommands nodes, Registry drivers, UserObjects objects) {
    Graph graph() {
        return names.graph();
    }

    JsonNode execute(String command, Map<String, ?> arguments) throws IOException, InterruptedException {
        return monitor.execute(command, Json.of(arguments));
    }

    /// Returns a disk's images, the top first. Its filters, and a window such as that of `--offset`, stay above them.
    List<Node> chain(String disk) throws IOException {
        // A node that the disk has left may have the same name as its export.
        Node exported = names.deviceOrNull(disk);
        return chain(exported == null ? names.device(disk) : exported);
    }

    private List<Node> chain(Node top) {
        List<Node> images = ImageChain.of(graph(), top).images();
        Node file = ChildOptions.child(graph(), images.getFirst(), "file");
        String window = ImagePlace.window(nodes.described(images.getFirst()));
        return file == null || window.isEmpty() ? images : chain(file);
    }

    /// Returns an image's node and those that store it, without its backing image.
    Stream<Node> parts(Node image) {
        return Stream.concat(
                Stream.of(image),
                image.children().keySet().stream()
                        .filter(role -> !role.equals("backing"))
                        .flatMap(role -> Stream.ofNullable(ChildOptions.child(graph(), image, role)))
                        .flatMap(this::parts));
    }

    /// Returns the absolute names of the files, devices and exports that store images.
    List<String> files(List<Node> images) {
        return images.stream()
                .flatMap(this::parts)
                .filter(it -> it.children().isEmpty())
                .map(this::name)
                .toList();
    }

    static Optional<Option> secret(Options image) {
        return Optional.ofNullable(
                        image.find(ChildOptions.driver(image).equals("luks") ? "key-secret" : "encrypt.key-secret"))
                .or(() -> image.find("file") instanceof Options file ? secret(file) : Optional.empty());
    }

    String name(Node image) {
        Node storage = parts(image)
                .filter(it -> !it.children().containsKey("file"))
                .findFirst()
                .orElse(image);
        String name = image.filename();
        return name.isEmpty()
                ? storage.bare().description()
                : ImageName.hasProtocol(name)
                        ? Urls.redact(name)
                        : Path.of(name).toAbsolutePath().toString();
    }

    /// Returns a file in the server's state directory.
    static Path stateFile(String key, String suffix) {
        return SwitchStore.HOST
                .directory()
                .resolve(UUID.nameUUIDFromBytes(key.getBytes(StandardCharsets.UTF_8)) + suffix);
    }

    /// Creates or replaces one of the [#stateFile]s durably.
    static void store(Path file, String text) throws IOException {
        Files.createDirectories(SwitchStore.HOST.directory());
        AtomicFile.replace(file, text);
    }

    static boolean isSame(String one, String other) {
        return QuorumName.isSameChild(Urls.redact(one), other) || NeededFiles.isSameFile(one, other);
    }
}
