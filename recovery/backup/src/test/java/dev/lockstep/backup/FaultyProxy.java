package dev.lockstep.backup;

import java.io.BufferedInputStream;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import javax.net.SocketFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/// An HTTP proxy in front of the test's S3 server, which lets a rule drop or replace replies.
final class FaultyProxy implements AutoCloseable {
    /// Sends the request to the server, and returns the whole reply.
    interface Forward {
        String send() throws IOException;
    }

    /// Returns the reply to a request, or an empty string to close the connection. Bytes are Latin-1 characters.
    interface Rule {
        String reply(String head, Forward forward) throws IOException;
    }

    private static final Pattern LENGTH = Pattern.compile("Content-Length: ([0-9]+)");
    private static final String EXPECT = "Expect: 100-continue\r\n";

    volatile Rule rule = (_, forward) -> forward.send();

    private final ServerSocket listener = new ServerSocket(0, 50, InetAddress.getLoopbackAddress());
    private final int serverPort;
    private final SocketFactory sockets;

    /// Starts a proxy for a server with TLS. Each request costs a handshake.
    FaultyProxy(int serverPort, Path certificate) throws IOException, GeneralSecurityException {
        this(serverPort, trusting(certificate));
    }

    FaultyProxy(int serverPort, SocketFactory sockets) throws IOException {
        this.serverPort = serverPort;
        this.sockets = sockets;

        Thread.ofPlatform().daemon().start(() -> {
            try {
                while (true) {
                    Socket client = listener.accept();
                    Thread.ofPlatform().daemon().start(() -> serve(client));
                }
            } catch (IOException _) {
                // Closed.
            }
        });
    }

    private static SocketFactory trusting(Path certificate) throws IOException, GeneralSecurityException {
        KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
        store.load(null, null);
        store.setCertificateEntry(
                "s3",
                CertificateFactory.getInstance("X.509")
                        .generateCertificate(new ByteArrayInputStream(Files.readAllBytes(certificate))));
        TrustManagerFactory trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        trust.init(store);
        SSLContext context = SSLContext.getInstance("TLS");
        context.init(null, trust.getTrustManagers(), null);
        return context.getSocketFactory();
    }

    String endpoint() {
        return "http://127.0.0.1:" + listener.getLocalPort();
    }

    static String reply(int status, String body) {
        return "HTTP/1.1 %d X\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s"
                .formatted(status, body.length(), body);
    }

    static String error(int status, String code) {
        return reply(status, "\n  <Error><Code>%s</Code><Message>injected</Message></Error>".formatted(code));
    }

    private void serve(Socket client) {
        try (client) {
            InputStream in = new BufferedInputStream(client.getInputStream());
            StringBuilder head = readHead(in);
            int expect = head.indexOf(EXPECT);
            if (expect >= 0) {
                head.delete(expect, expect + EXPECT.length());
                client.getOutputStream().write("HTTP/1.1 100 Continue\r\n\r\n".getBytes(StandardCharsets.ISO_8859_1));
            }
            Matcher length = LENGTH.matcher(head);
            byte[] body = in.readNBytes(length.find() ? Integer.parseInt(length.group(1)) : 0);
            String reply = rule.reply(head.toString(), () -> {
                try (Socket server = sockets.createSocket("127.0.0.1", serverPort)) {
                    server.setTcpNoDelay(true);
                    server.getOutputStream()
                            .write(head.toString()
                                    .replace("keep-alive", "close")
                                    .getBytes(StandardCharsets.ISO_8859_1));
                    server.getOutputStream().write(body);
                    return readReply(new BufferedInputStream(server.getInputStream()), head.indexOf("HEAD ") == 0);
                }
            });
            client.getOutputStream().write(reply.getBytes(StandardCharsets.ISO_8859_1));
        } catch (IOException _) {
            // The client repeats the request.
        }
    }

    private static StringBuilder readHead(InputStream in) throws IOException {
        StringBuilder head = new StringBuilder();
        for (int next; head.indexOf("\r\n\r\n") < 0 && (next = in.read()) >= 0; ) {
            head.append((char) next);
        }
        return head;
    }

    /// Reads a reply by its length if it has one, because SeaweedFS does not always close the connection after it.
    private static String readReply(InputStream in, boolean isOnlyHead) throws IOException {
        String head = readHead(in).toString();
        if (isOnlyHead || head.startsWith("HTTP/1.1 204")) {
            return head;
        }
        Matcher length = LENGTH.matcher(head);
        byte[] body = length.find() ? in.readNBytes(Integer.parseInt(length.group(1))) : in.readAllBytes();
        return head + new String(body, StandardCharsets.ISO_8859_1);
    }

    @Override
    public void close() throws IOException {
        listener.close();
    }
}
