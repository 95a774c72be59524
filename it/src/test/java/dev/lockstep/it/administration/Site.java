package dev.lockstep.it.administration;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.Ports;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Peer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/// What one host has of an installation: a drive with a directory of files, a loopback address, a service user, and
/// at most one server. The drive is an ext4 file system on a loop device.
final class Site implements AutoCloseable {
    private static final int NOBODY = 65534;
    private static final int DAEMON = 1;

    final String name;
    Account account = Account.SERVICE;

    /// Holds the drives' backing files, the mount point `drive`, the sockets in `run`, and the users' homes.
    private final Path root;

    private final Programs programs;
    private final int[] ports = {Ports.free(), Ports.free()};
    private final List<String> devices = new ArrayList<>();
    private final StringBuilder earlierLogs = new StringBuilder();
    private String address = Ports.freeNetwork() + 1;
    private int user = NOBODY;
    private int moves;
    private @Nullable Lockstep server;

    Site(String name, Path parent, Programs programs) throws IOException {
        this.name = name;
        this.programs = programs;
        root = Files.createDirectory(parent.resolve(name));
        shell(root, "chmod 755 . ..; mkdir drive run; mkdir -m 700 home root");
        format("fs", 256);
        shell(root, "mount -o loop fs drive; mkdir " + files());
        own("-R run home " + files());
    }

    /// Runs a script as root, and returns its output. Every command must succeed.
    static String shell(Path directory, String script) {
        ProcessBuilder bash = new ProcessBuilder("bash", "-ec", script).directory(directory.toFile());
        return Peer.run(bash, Lockstep.RUN_LIMIT).expectSuccess().output().strip();
    }

    /// Returns the directory of the images and their side files.
    Path files() {
        return root.resolve("drive/files" + moves);
    }

    Path image() {
        return files().resolve("disk.raw");
    }

    /// Returns the option that puts the state on the drive, which only an image on a block device needs.
    String stateOption(Path state) {
        return Files.isRegularFile(image()) ? "" : " --state " + state;
    }

    Path socket(String kind) {
        return root.resolve("run").resolve(kind);
    }

    /// Returns the TCP address for data.
    String listen() {
        return address + ":" + ports[0];
    }

    /// Returns the TCP address for a monitor.
    String tcpMonitor() {
        return address + ":" + ports[1];
    }

    String unixMonitor() {
        return "unix:" + socket("monitor");
    }

    /// Returns the options with which `lockstep nbd` listens on [#listen].
    String nbdOptions() {
        return "-t -e 0 -f raw -b %s -p %d".formatted(address, ports[0]);
    }

    /// Starts the server, unless it runs.
    void start(String command) {
        if (server == null) {
            earlierLogs.append("%s: %s%n".formatted(account, command));
            server = Lockstep.start(Path.of("env"), arguments(command).toArray(String[]::new));
        }
    }

    /// Runs a command of Lockstep to completion.
    Peer.Result run(String command) {
        List<String> words = arguments(command);
        words.addFirst("env");
        return Peer.run(words.toArray(String[]::new));
    }

    private List<String> arguments(String command) {
        Path home = root.resolve(account == Account.ROOT ? "root" : "home");
        String line = "-C %1$s HOME=%1$s LOCKSTEP_STATE_DIR=%1$s LOCKSTEP_NO_BUILD=1 %2$s%3$s %4$s"
                .formatted(home, account == Account.ROOT ? "" : asService(), programs.launcher(account), command);
        return new ArrayList<>(List.of(line.split(" ", -1)));
    }

    private String asService() {
        return "setpriv --reuid %1$d --regid %1$d --clear-groups ".formatted(user);
    }

    /// Sends SIGTERM to the server, and does not wait.
    void signalStop() {
        Objects.requireNonNull(server).signal("TERM");
    }

    /// Waits until the server has stopped cleanly.
    void awaitStop() {
        try (Lockstep stopping = Objects.requireNonNull(server)) {
            server = null;
            int status = stopping.await();
            earlierLogs.append(stopping.errors());
            assertEquals(0, status, "the exit status of " + name);
        }
    }

    /// Empties the directory of sockets, and mounts the drive under another device number.
    void reboot() {
        shell(root, "rm -rf run/*; d=$(losetup -f --show fs); umount drive; mount $d drive; losetup -d $d");
    }

    void renumber() {
        address = Ports.freeNetwork() + 1;
    }

    /// Gives everything to another user, who then runs the service.
    void changeOwner() {
        user = user == NOBODY ? DAEMON : NOBODY;
        own("-R run home drive/files*");
    }

    private void own(String arguments) {
        shell(root, "chown %1$d:%1$d %2$s".formatted(user, arguments));
    }

    /// Runs a script that brings the directory `$old` to `$new`, where the server then finds its files. The script
    /// runs as root; `$service` runs a command as the service's user.
    void relocate(String script) {
        Path old = files();
        moves++;
        shell(root, "old=%s new=%s user=%d service='%s'; %s".formatted(old, files(), user, asService(), script));
    }

    /// Runs a script that changes the directory `$old` under its name. `$new` is free for temporary use.
    void change(String script) {
        relocate(script);
        moves--;
    }

    /// Copies the file system's contents to a larger one, which is mounted in its place.
    void moveToLargerFileSystem() {
        format("larger", 512);
        shell(root, """
                mkdir next
                mount -o loop larger next
                cp -a drive/files* next
                umount drive next
                mv larger fs
                mount -o loop fs drive
                """);
    }

    private void format(String file, int mebibytes) {
        shell(root, "truncate -s %dM %2$s; mkfs.ext4 -q -b 4096 -I 256 -N 2048 %2$s".formatted(mebibytes, file));
    }

    /// Creates a sparse file that belongs to the service.
    void createFile(Path file, byte[] contents) throws IOException {
        Files.write(file, contents);
        shell(root, "fallocate -d " + file);
        own(file.toString());
    }

    /// Creates a block device that belongs to the service, in place of any file of that name.
    void createDevice(Path node, byte[] contents) throws IOException {
        Path backing = Files.write(root.resolve("device" + devices.size()), contents);
        devices.add(shell(root, "losetup -f --show " + backing));
        shell(root, "rm -f %1$s; cp -a %2$s %1$s".formatted(node, devices.getLast()));
        own(node.toString());
    }

    /// Puts the files aside until [#putBack], and leaves an empty directory.
    void empty() {
        change("rm -rf drive/aside; mv $old drive/aside; install -d -o $user -g $user $old");
    }

    void putBack() {
        change("rm -r $old; mv drive/aside $old");
    }

    @Override
    public void close() {
        if (server != null) {
            server.close();
        }
        devices.forEach(device -> shell(root, "losetup -d " + device));
        shell(root, "umount -l drive");
    }

    /// Returns the start commands and the logs of the servers, and a list of the files.
    @Override
    public String toString() {
        return "%n--- %s%n%s%s%s"
                .formatted(name, earlierLogs, server == null ? "" : server.errors(), shell(root, "ls -lR drive home"));
    }
}
