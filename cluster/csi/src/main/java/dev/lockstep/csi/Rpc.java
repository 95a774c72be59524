package dev.lockstep.csi;

import com.google.protobuf.MessageLite;
import dev.lockstep.csi.wire.Csi;
import dev.lockstep.runtime.Notifier;
import dev.lockstep.runtime.Task;
import io.grpc.Context;
import io.grpc.MethodDescriptor;
import io.grpc.ServerServiceDefinition;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.protobuf.lite.ProtoLiteUtils;
import io.grpc.stub.ServerCalls;
import java.io.IOException;
import java.time.Duration;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Builds a gRPC service from blocking handlers. A handler runs to its end, even if its caller gives up.
public final class Rpc {
    static final Csi.Empty EMPTY = Csi.Empty.getDefaultInstance();

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.csi");
    private static final Duration TURN_TIMEOUT = Duration.ofSeconds(30);

    /// Returns a response, or throws a [#rejection]. An [IOException] becomes `UNAVAILABLE`, after which the caller
    /// must not assume that the call had no effect.
    interface Handler<Q> {
        MessageLite run(Q request) throws IOException, InterruptedException;
    }

    /// The subjects on which a call is running.
    private static final Set<String> BUSY = ConcurrentHashMap.newKeySet();

    private static final Notifier CALL_ENDED = new Notifier();

    private final String service;
    private final ServerServiceDefinition.Builder methods;

    Rpc(String service) {
        this.service = service;
        methods = ServerServiceDefinition.builder(service);
    }

    /// Describes a method, for a server or a client.
    ///
    /// @param name with its service, as in `csi.v1.Identity/Probe`
    public static <Q extends MessageLite, R extends MessageLite> MethodDescriptor<Q, R> method(
            String name, Q request, R response) {
        return MethodDescriptor.newBuilder(ProtoLiteUtils.marshaller(request), ProtoLiteUtils.marshaller(response))
                .setType(MethodDescriptor.MethodType.UNARY)
                .setFullMethodName(name)
                .build();
    }

    <Q extends MessageLite> Rpc serve(String name, Q prototype, Handler<Q> handler) {
        methods.addMethod(
                Rpc.<Q, MessageLite>method(service + "/" + name, prototype, EMPTY),
                ServerCalls.asyncUnaryCall((request, caller) -> {
                    try {
                        caller.onNext(handler.run(request));
                        caller.onCompleted();
                    } catch (StatusRuntimeException e) {
                        LOG.info("{}: {}", name, e.getMessage());
                        caller.onError(e);
                    } catch (IOException | InterruptedException e) {
                        LOG.warn("{}: {}", name, e.getMessage());
                        caller.onError(rejection(Status.UNAVAILABLE, String.valueOf(e.getMessage())));
                    } catch (RuntimeException e) {
                        LOG.warn("{} has failed unexpectedly", name, e);
                        caller.onError(rejection(Status.INTERNAL, e.toString()));
                    }
                }));
        return this;
    }

    /// Adds a method that always has the same response.
    Rpc answer(String name, MessageLite response) {
        return serve(name, EMPTY, _ -> response);
    }

    ServerServiceDefinition build() {
        return methods.build();
    }

    /// Lists the services of a plugin, or the optional calls of a service, by their numbers in the specification.
    static Csi.Capabilities capabilities(int... types) {
        Csi.Capabilities.Builder all = Csi.Capabilities.newBuilder();
        for (int type : types) {
            all.addCapabilities(Csi.Capabilities.Capability.newBuilder()
                    .setService(Csi.Capabilities.Kind.newBuilder().setType(type)));
        }
        return all.build();
    }

    static StatusRuntimeException rejection(Status status, String message) {
        return status.withDescription(message).asRuntimeException();
    }

    /// Returns the value of a field that must not be empty.
    static String required(String field, String value) {
        if (value.isEmpty()) {
            throw rejection(Status.INVALID_ARGUMENT, "the request lacks the field " + field);
        }
        return value;
    }

    /// Runs work after the earlier calls on a subject. A call whose caller has given up meanwhile does not start,
    /// because it could undo a later one.
    static <T> T inTurn(String subject, Task.Work<T> work) throws IOException, InterruptedException {
        if (!CALL_ENDED.await(() -> BUSY.add(subject), TURN_TIMEOUT)) {
            throw rejection(Status.ABORTED, "another call on %s is still running; try again".formatted(subject));
        }
        try {
            if (Context.current().isCancelled()) {
                throw rejection(Status.CANCELLED, "the caller has given up");
            }
            return work.run();
        } finally {
            BUSY.remove(subject);
            CALL_ENDED.signal();
        }
    }
}
