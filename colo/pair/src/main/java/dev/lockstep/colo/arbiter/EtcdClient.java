package dev.lockstep.colo.arbiter;

import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// etcd's v3 API in the form of its JSON gateway. [Etcd] reaches real members, and a simulation keeps the keys in
/// memory. Every failure is an [IOException]. Thread-safe.
public interface EtcdClient extends AutoCloseable {
    /// Keeps a listener up to date with the keys that have a prefix.
    interface Mirror extends AutoCloseable {
        /// Waits until the listener has received every change up to a revision of etcd, and returns whether it has.
        boolean awaitRevision(long wanted, Duration timeout) throws IOException, InterruptedException;

        /// Stops following. A call of the listener may still be in progress.
        @Override
        void close();
    }

    /// Starts to follow a prefix. The caller closes the mirror before this client.
    Mirror follow(String prefix, EtcdMirror.Listener listener);

    /// Returns a client with another limit for one request. It works while this one is open, and need not be closed.
    EtcdClient withTimeout(Duration limit);

    /// Calls the method at `/v3/METHOD` on one member after the other until one succeeds. It leaves a silent
    /// member as soon as another one is known to serve. That member may still execute the request, even later, so a
    /// write must be conditional or harmless to repeat, and a failed condition may be due to the write itself.
    JsonNode call(String method, ObjectNode request) throws IOException, InterruptedException;

    /// Calls the method at `/v3/METHOD` on one member.
    JsonNode call(Address member, String method, ObjectNode request) throws IOException, InterruptedException;

    /// Makes the clients that share this one's connections try other addresses before the configured ones.
    void updateMembers(List<Address> members);

    /// Returns the addresses that [#updateMembers] has set, or else the configured ones.
    List<Address> members();

    /// Returns a member's metrics, in Prometheus' text format.
    String metrics(Address member) throws IOException, InterruptedException;

    /// Returns whether a member responds.
    default boolean responds(Address member) throws InterruptedException {
        try {
            JsonNode _ = status(member);
            return true;
        } catch (IOException _) {
            return false;
        }
    }

    /// Returns the status of a member; an empty object if this user may not read it.
    JsonNode status(Address member) throws IOException, InterruptedException;

    @Override
    void close();
}
