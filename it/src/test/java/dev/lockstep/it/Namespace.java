package dev.lockstep.it;

import dev.lockstep.block.Processes;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;

/// A network of its own that is nothing but loopback, for servers whose ports are fixed and that
/// nobody else may find. Files and Unix sockets are those of everybody. Closing it kills what runs
/// in it.
final class Namespace implements AutoCloseable {
    private static final AtomicInteger COUNT = new AtomicInteger();

    private final String name =
            "lockstep-%d-%d".formatted(ProcessHandle.current().pid(), COUNT.incrementAndGet());

    Namespace() {
        Peer.run("ip", "netns", "add", name).expectSuccess();
    }

    /// Starts servers in it by a script of `it/rigs`.
    ///
    /// @param folder empty; where they keep what they have
    void rig(String name, Path folder) {
        String script = Lockstep.ROOT.resolve("it/rigs").resolve(name).toString();
        run(script, folder.toString()).expectSuccess();
    }

    /// Lays a cable to another one. Its ends have the addresses `10.77.NUMBER.1` here and `.2` there.
    void connect(Namespace other, int number) {
        run("ip link add cable%1$d type veth peer name cable%1$d netns %2$s"
                        .formatted(number, other.name)
                        .split(" "))
                .expectSuccess();
        String up = "ip address add 10.77.%1$d.%2$d/24 dev cable%1$d && ip link set cable%1$d up && ip link set lo up";
        run("sh", "-c", up.formatted(number, 1)).expectSuccess();
        other.run("sh", "-c", up.formatted(number, 2)).expectSuccess();
    }

    /// Has a cable lose every packet, and tell nobody, until [#mend].
    void cut(int number) {
        run(
                        "sh",
                        "-c",
                        "iptables -A INPUT -i cable%1$d -j DROP && iptables -A OUTPUT -o cable%1$d -j DROP"
                                .formatted(number))
                .expectSuccess();
    }

    /// Mends what was cut here.
    void mend() {
        run("iptables", "-F").expectSuccess();
    }

    /// What runs a command in it.
    String[] command(String... command) {
        List<String> whole = new ArrayList<>(List.of("ip", "netns", "exec", name));
        whole.addAll(List.of(command));
        return whole.toArray(String[]::new);
    }

    /// A shell in it. Unlike [#command] it has no copy of the mounts, which would keep other tests'
    /// file systems in use.
    ProcessBuilder shell() {
        return new ProcessBuilder("nsenter", "--net=/run/netns/" + name, "bash");
    }

    /// Runs a program in it to its end.
    Peer.Result run(String... command) {
        return Peer.run(command(command));
    }

    /// What runs our program in it.
    String[] lockstep(String... arguments) {
        List<String> whole = new ArrayList<>(List.of(
                "env", "LOCKSTEP_NO_BUILD=1", Lockstep.ROOT.resolve("lockstep").toString()));
        whole.addAll(List.of(arguments));
        return command(whole.toArray(String[]::new));
    }

    /// Kills the programs in it whose command line has a text, as a crash does.
    void kill(String text) {
        List<ProcessHandle> killed =
                processes().filter(each -> commandLine(each).contains(text)).toList();
        if (killed.isEmpty()) {
            throw new IllegalStateException("nothing runs whose command line has " + text);
        }
        Processes.kill(killed);
    }

    private static String commandLine(ProcessHandle process) {
        return Peer.run("ps", "-ww", "-o", "args=", "-p", "" + process.pid()).output();
    }

    private Stream<ProcessHandle> processes() {
        return Peer.run("ip", "netns", "pids", name)
                .expectSuccess()
                .output()
                .lines()
                .flatMap(pid -> ProcessHandle.of(Long.parseLong(pid)).stream());
    }

    @Override
    public void close() {
        Processes.kill(processes().toList());
        Peer.run("ip", "netns", "del", name).expectSuccess();
    }
}
