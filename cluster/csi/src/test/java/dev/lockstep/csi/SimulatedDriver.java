package dev.lockstep.csi;

import static org.junit.jupiter.api.Assertions.assertEquals;

import com.google.protobuf.MessageLite;
import dev.lockstep.cluster.mount.MountHost;
import dev.lockstep.cluster.simulation.SimulatedHost;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.ServerCall;
import io.grpc.ServerMethodDefinition;
import io.grpc.Status;
import java.io.ByteArrayInputStream;
import java.nio.file.Path;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/// The driver of a simulated host that has no mount server. Its calls run on the caller's thread, without a socket.
record SimulatedDriver(MountHost host) {
    private static final class Exchange<Q, R> extends ServerCall<Q, R> {
        private final MethodDescriptor<Q, R> method;
        private Status status = Status.UNKNOWN;
        private @Nullable R response;

        Exchange(MethodDescriptor<Q, R> method) {
            this.method = method;
        }

        @Override
        public void request(int count) {}

        @Override
        public void sendHeaders(Metadata headers) {}

        @Override
        public void sendMessage(R message) {
            response = message;
        }

        @Override
        public void close(Status result, Metadata trailers) {
            status = result;
        }

        @Override
        public boolean isCancelled() {
            return false;
        }

        @Override
        public MethodDescriptor<Q, R> getMethodDescriptor() {
            return method;
        }
    }

    SimulatedDriver(SimulatedHost host, Path directory) {
        this(new MountHost(host.name(), directory.resolve("nbd.sock"), host::client));
    }

    private static <Q, R> Exchange<Q, R> run(ServerMethodDefinition<Q, R> method, byte[] request) {
        Exchange<Q, R> exchange = new Exchange<>(method.getMethodDescriptor());
        ServerCall.Listener<Q> listener = method.getServerCallHandler().startCall(exchange, new Metadata());
        listener.onMessage(exchange.method.parseRequest(new ByteArrayInputStream(request)));
        listener.onHalfClose();
        return exchange;
    }

    private Exchange<?, ?> expect(Status.Code code, String method, MessageLite.Builder request) {
        var service = method.startsWith("Node/") ? new Node(host).service() : new Controller(host).service();
        Exchange<?, ?> exchange =
                run(service.getMethod("csi.v1." + method), request.build().toByteArray());
        assertEquals(code, exchange.status.getCode(), () -> method + ": " + exchange.status);
        return exchange;
    }

    void assertFails(Status.Code code, String method, MessageLite.Builder request) {
        var _ = expect(code, method, request);
    }

    /// Sends a call twice, because each must be idempotent.
    <R> R call(String method, MessageLite.Builder request, Class<R> type) {
        Object first = Objects.requireNonNull(expect(Status.Code.OK, method, request).response);
        assertEquals(first, expect(Status.Code.OK, method, request).response);
        return type.cast(first);
    }

    void call(String method, MessageLite.Builder request) {
        var _ = call(method, request, MessageLite.class);
    }
}
