package dev.lockstep.nbd;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.channels.ServerSocketChannel;
import java.nio.channels.SocketChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Objects;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests which files a server removes from its Unix socket path, and which it keeps.
class SocketFileTest {
    @TempDir
    private Path directory;

    private Address at(String name) {
        return new Address.Unix(directory.resolve(name));
    }

    private static ServerSocketChannel listen(Address address, int backlog) throws IOException {
        return address.openServerSocket().bind(address.socketAddress(), backlog);
    }

    @Test
    void a_stale_socket_or_an_empty_file_is_removed() throws IOException {
        SocketFile.makeWay(at("nothing"));
        SocketFile.makeWay(Address.loopback());
        listen(at("left"), 0).close();
        Files.createFile(directory.resolve("mktemp"));
        for (String name : List.of("left", "mktemp")) {
            assertTrue(Files.exists(directory.resolve(name)));
            SocketFile.makeWay(at(name));
            assertFalse(Files.exists(directory.resolve(name)), name);
        }
    }

    @Test
    void any_other_file_is_kept() throws Exception {
        Files.writeString(directory.resolve("disk.raw"), "precious");
        Files.createDirectory(directory.resolve("folder"));
        Files.createSymbolicLink(directory.resolve("link"), directory.resolve("disk.raw"));
        String pipe = directory.resolve("pipe").toString();
        assertEquals(0, new ProcessBuilder("mkfifo", pipe).start().waitFor());
        for (String name : List.of("disk.raw", "folder", "link", "pipe")) {
            IOException e = assertThrows(IOException.class, () -> SocketFile.makeWay(at(name)), name);
            assertEquals("a file with that name exists", e.getMessage());
            assertTrue(Files.exists(directory.resolve(name)), name);
        }
    }

    @Test
    void a_listening_socket_is_kept_even_if_its_backlog_is_full() throws Exception {
        Address busy = at("busy");
        try (ServerSocketChannel _ = listen(busy, 1);
                SocketChannel first = busy.openSocket();
                SocketChannel second = busy.openSocket()) {
            first.connect(busy.socketAddress());
            second.connect(busy.socketAddress());
            IOException e = assertThrows(IOException.class, () -> SocketFile.makeWay(busy));
            assertEquals("another program is listening on it", e.getMessage());
            assertTrue(Files.exists(directory.resolve("busy")));
        }
    }

    @Test
    void a_closing_server_removes_its_own_socket_but_not_that_of_its_successor() throws IOException {
        Address endpoint = at("place");
        Path path = directory.resolve("place");
        try (ServerSocketChannel _ = listen(endpoint, 0)) {
            SocketFile file = Objects.requireNonNull(SocketFile.of(endpoint));
            Files.delete(path);
            file.remove();
            try (ServerSocketChannel _ = listen(endpoint, 0)) {
                file.remove();
                assertTrue(Files.exists(path));
                Objects.requireNonNull(SocketFile.of(endpoint)).remove();
                assertFalse(Files.exists(path));
            }
        }
    }
}
