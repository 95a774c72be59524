package dev.lockstep.colo.machine;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/// The simulated links between hosts, and the events that are in transit.
///
/// When a connection breaks, requests in flight are lost, or arrive late, in any order and possibly twice. Replies on a
/// broken connection never arrive.
final class Network {
    private static final int INTERNAL = 0;
    private static final int LATE = -1;

    /// An event in transit to a process. It is dropped if that process exits.
    private record Envelope(Host to, Nonce incarnation, Event event, int connection) {}

    /// The sender of a request.
    private record Caller(Host host, Nonce incarnation, long call, int connection, Message.Request request) {}

    private record Call(Host caller, long number) {}

    /// The path between two hosts, in both directions.
    final class Link {
        private final List<Host> ends;

        /// The calls that await a reply, and when each was sent.
        private final Map<Call, Long> calls = new LinkedHashMap<>();

        private int connection = ++connections;
        boolean up = true;

        private Link(Host one, Host other) {
            ends = List.of(one, other);
        }

        @Override
        public String toString() {
            return ends.toString();
        }

        /// Breaks the connection: replies are lost, requests are lost or delayed, and calls get no reply.
        void breakConnection() {
            world.trace(() -> "  the connection " + this + " breaks");
            for (int index = envelopes.size() - 1; index >= 0; index--) {
                Envelope envelope = envelopes.get(index);
                if (envelope.connection() != connection) {
                    continue;
                }
                envelopes.remove(index);
                if (envelope.event() instanceof Event.PeerRequest && world.chance(50)) {
                    envelopes.add(new Envelope(envelope.to(), envelope.incarnation(), envelope.event(), LATE));
                }
            }
            connection = ++connections;
            for (int end = 0; end < ends.size(); end++) {
                Host host = ends.get(end);
                if (!host.isUp()) {
                    continue;
                }
                for (Call call : calls.keySet()) {
                    if (call.caller().equals(host)) {
                        post(host, new Event.Unreachable(call.number(), "the connection broke"));
                    }
                }
                host.disconnected(ends.get(1 - end));
            }
            calls.clear();
        }

        /// Breaks the connection if a call has been unanswered for longer than a time-out.
        void checkTimeout(long timeoutNanos) {
            if (!calls.isEmpty() && world.nanos() - calls.values().iterator().next() > timeoutNanos) {
                breakConnection();
            }
        }
    }

    /// Whether a connection delivers its messages in order.
    boolean ordered = true;

    /// Whether a call over a link that is down waits for [Link#checkTimeout], instead of failing at once.
    boolean dropsSilently;

    final List<Link> links = new ArrayList<>();
    private final World<?> world;
    private final List<Envelope> envelopes = new ArrayList<>();
    private final Map<Long, Caller> callers = new HashMap<>();
    private int connections;

    Network(World<?> world) {
        this.world = world;
    }

    Link link(Host one, Host other) {
        for (Link link : links) {
            if (link.ends.contains(one) && link.ends.contains(other)) {
                return link;
            }
        }
        links.add(new Link(one, other));
        return links.getLast();
    }

    boolean isIdle() {
        return envelopes.isEmpty();
    }

    void post(Host to, Event event) {
        envelopes.add(new Envelope(to, to.up().incarnation, event, INTERNAL));
    }

    /// Sends a request, and returns whether it is on its way. Otherwise the call fails.
    boolean send(Host from, Host to, long number, Message.Request request) {
        Link link = link(from, to);
        if (!link.up && dropsSilently) {
            link.calls.put(new Call(from, number), world.nanos());
            return false;
        }
        if (!link.up || !to.isUp()) {
            post(from, new Event.Unreachable(number, "no route"));
            return false;
        }
        long call = world.id();
        link.calls.put(new Call(from, number), world.nanos());
        callers.put(call, new Caller(from, from.up().incarnation, number, link.connection, request));
        envelopes.add(new Envelope(to, to.up().incarnation, new Event.PeerRequest(call, request), link.connection));
        return true;
    }

    void reply(long call, Message.Reply reply) {
        Caller caller = callers.get(call);
        if (caller != null) {
            respond(caller, new Event.Replied(caller.call(), reply));
        }
    }

    /// Rejects a request, and returns it.
    Optional<Message.Request> refuse(long call, Refusal refusal) {
        Optional<Caller> caller = Optional.ofNullable(callers.get(call));
        caller.ifPresent(it -> respond(it, new Event.Refused(it.call(), refusal)));
        return caller.map(Caller::request);
    }

    private void respond(Caller caller, Event event) {
        if (linkOf(caller.connection()).isPresent()) {
            envelopes.add(new Envelope(caller.host(), caller.incarnation(), event, caller.connection()));
        }
    }

    private Optional<Link> linkOf(int connection) {
        for (Link link : links) {
            if (link.connection == connection) {
                return Optional.of(link);
            }
        }
        return Optional.empty();
    }

    /// Delivers a random event, unless it is held up. Returns false if there is none.
    boolean deliver() {
        if (envelopes.isEmpty()) {
            return false;
        }
        int index = world.random.nextInt(envelopes.size());
        int connection = envelopes.get(index).connection();
        if (connection == LATE && world.chance(90)) {
            return true;
        }
        if (connection > INTERNAL && ordered) {
            index = 0;
            while (envelopes.get(index).connection() != connection) {
                index++;
            }
        }
        Envelope envelope = envelopes.get(index);
        if (isHeldUp(envelope)) {
            return true;
        }
        boolean again = connection == LATE && world.chance(30);
        if (!again) {
            envelopes.remove(index);
        }
        receive(envelope);
        return true;
    }

    /// Delivers the oldest event that is neither late nor held up. Returns false if there is none.
    boolean deliverOldest() {
        for (int index = 0; index < envelopes.size(); index++) {
            if (envelopes.get(index).connection() != LATE && !isHeldUp(envelopes.get(index))) {
                receive(envelopes.remove(index));
                return true;
            }
        }
        return false;
    }

    private boolean isHeldUp(Envelope envelope) {
        return envelope.to().paused
                || linkOf(envelope.connection()).filter(link -> !link.up).isPresent();
    }

    private void receive(Envelope envelope) {
        Host to = envelope.to();
        Optional<Link> link = linkOf(envelope.connection());
        if (!to.isUp() || !to.up().incarnation.equals(envelope.incarnation())) {
            link.ifPresent(Link::breakConnection);
            return;
        }
        Event event = envelope.event();
        switch (event) {
            case Event.Replied replied -> link.ifPresent(it -> it.calls.remove(new Call(to, replied.call())));
            case Event.Refused refused -> link.ifPresent(it -> it.calls.remove(new Call(to, refused.call())));
            case Event.PeerRequest late
            when envelope.connection() == LATE -> {
                // No caller waits for a late request. Give it a unique ID, because it may be delivered again.
                long own = world.id();
                callers.put(own, new Caller(to, envelope.incarnation(), 0, LATE, late.request()));
                event = new Event.PeerRequest(own, late.request());
            }
            default -> {}
        }
        to.step(event);
    }

    /// Drops the events for a process that has ended, and breaks its connections.
    void disconnect(Host host) {
        envelopes.removeIf(envelope -> envelope.to().equals(host));
        for (Host peer : world.hosts) {
            if (!peer.equals(host)) {
                link(host, peer).breakConnection();
            }
        }
    }
}
