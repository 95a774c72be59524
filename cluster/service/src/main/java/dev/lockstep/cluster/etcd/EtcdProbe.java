package dev.lockstep.cluster.etcd;

import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.colo.arbiter.EtcdClient;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentHashMap;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.JsonNode;

/// Asks etcd's members for their state. Thread-safe.
///
/// It contacts only the addresses that this host uses anyway. Those that an existing etcd advertises may be behind a
/// proxy or in another network, so a member without such an address counts as online while it has a link to one that
/// responds.
public final class EtcdProbe {
    private static final Duration TIMEOUT = Duration.ofSeconds(2);

    /// How long a member's quota applies. Before etcd 3.6 only the metrics have it, which are large.
    private static final Duration QUOTA_VALIDITY = Duration.ofMinutes(1);

    private static final Pattern ALARM = Pattern.compile("alarm:(\\w+)");
    private static final Pattern SERVER_ID = Pattern.compile("(?m)^etcd_server_id\\{server_id=\"(\\p{XDigit}+)\"} 1$");
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    /// What etcd has reported.
    ///
    /// @param members empty if no member has listed them
    /// @param sizeBytes the size of the fullest member's database; 0 if unknown
    /// @param quotaBytes that member's quota; 0 if unknown
    public record Findings(List<Member> members, List<String> alarms, long sizeBytes, long quotaBytes) {
        static final Findings NONE = new Findings(List.of(), List.of(), 0, 0);
    }

    /// A member of etcd.
    ///
    /// @param id its ID in hexadecimal, as etcdctl shows it
    /// @param address `HOST:PORT` for clients, or for peers if it has never started
    /// @param running whether it responds, or has a link to a member that does
    public record Member(
            String id, String address, boolean running, boolean hasLeader, boolean leader, boolean learner) {}

    private record Reply(
            Address address,
            String id,
            boolean hasLeader,
            boolean leader,
            List<String> alarms,
            long sizeBytes,
            long quotaBytes) {
        double usedFraction() {
            return quotaBytes == 0 ? 0 : (double) sizeBytes / quotaBytes;
        }
    }

    private record Quota(long bytes, Deadline expiry) {}

    private final EtcdClient etcd;
    private final Map<Address, Quota> quotas = new ConcurrentHashMap<>();

    EtcdProbe(EtcdClient etcd) {
        this.etcd = etcd.withTimeout(TIMEOUT);
    }

    /// An examination that runs in the background.
    public interface Examination {
        /// Waits for the findings, and relates them to the hosts of a view.
        EtcdAssessment await(ClusterView view) throws InterruptedException;
    }

    /// Starts to ask all members at once. One that does not respond delays the result by 2 s.
    ///
    /// @param isManaged whether `cluster init` has configured this etcd
    Examination begin(boolean isManaged) {
        Task<Findings> findings = Task.start("etcd-probe", this::examine);
        return view -> {
            try {
                return new EtcdAssessment(view, findings.await(), isManaged);
            } catch (IOException _) {
                return new EtcdAssessment(view, Findings.NONE, isManaged);
            }
        };
    }

    private Findings examine() throws IOException, InterruptedException {
        List<Address> addresses = etcd.members();
        Map<String, Reply> replies = new TreeMap<>();
        Task.map(addresses, this::askOrNothing).forEach(reply -> reply.ifPresent(it -> replies.put(it.id(), it)));
        Optional<Reply> fullest = replies.values().stream()
                .max(Comparator.comparingDouble(Reply::usedFraction).thenComparingLong(Reply::sizeBytes));
        return new Findings(
                members(addresses, replies),
                replies.values().stream()
                        .flatMap(it -> it.alarms().stream())
                        .distinct()
                        .sorted()
                        .toList(),
                fullest.map(Reply::sizeBytes).orElse(0L),
                fullest.map(Reply::quotaBytes).orElse(0L));
    }

    private Optional<Reply> askOrNothing(Address address) throws InterruptedException {
        try {
            return Optional.of(ask(address));
        } catch (IOException | IllegalArgumentException | JacksonException e) {
            // A member that was restarted may have another quota.
            quotas.remove(address);
            LOG.debug("etcd at {} did not return its status: {}", address, e.getMessage());
            return Optional.empty();
        }
    }

    private Reply ask(Address address) throws IOException, InterruptedException {
        JsonNode status = etcd.status(address);
        if (status.isEmpty()) {
            return askWithoutStatus(address);
        }
        String id = hexadecimal(status.at("/header/member_id").asString());
        String leader = hexadecimal(status.path("leader").asString("0"));
        return new Reply(
                address,
                id,
                !leader.equals("0"),
                leader.equals(id),
                ALARM.matcher(status.path("errors").toString())
                        .results()
                        .map(it -> it.group(1))
                        .toList(),
                status.path("dbSize").asLong(),
                status.path("dbSizeQuota").asLong() > 0
                        ? status.path("dbSizeQuota").asLong()
                        : quota(address));
    }

    /// Some versions of etcd reserve the status for the user root.
    private Reply askWithoutStatus(Address address) throws IOException, InterruptedException {
        String metrics = etcd.metrics(address);
        Matcher id = SERVER_ID.matcher(metrics);
        if (!id.find()) {
            throw new IOException("its metrics lack its ID");
        }
        boolean hasLeader = gauge(metrics, "etcd_server_has_leader") == 1;
        return new Reply(
                address,
                id.group(1),
                hasLeader,
                gauge(metrics, "etcd_server_is_leader") == 1,
                hasLeader ? listAlarms(address) : List.of(),
                gauge(metrics, "etcd_mvcc_db_total_size_in_bytes"),
                quota(metrics));
    }

    private List<String> listAlarms(Address address) throws InterruptedException {
        try {
            return etcd.call(address, "maintenance/alarm", Json.object().put("action", "GET"))
                    .path("alarms")
                    .valueStream()
                    .map(it -> it.path("alarm").asString())
                    .toList();
        } catch (IOException e) {
            LOG.debug("etcd at {} did not list its alarms: {}", address, e.getMessage());
            return List.of();
        }
    }

    private long quota(Address address) throws InterruptedException {
        Quota known = quotas.get(address);
        if (known == null || known.expiry().hasPassed()) {
            known = new Quota(quota(metricsOrNothing(address)), Deadline.after(QUOTA_VALIDITY));
            quotas.put(address, known);
        }
        return known.bytes();
    }

    private static long quota(String metrics) {
        return Math.max(0, gauge(metrics, "etcd_server_quota_backend_bytes"));
    }

    private String metricsOrNothing(Address address) throws InterruptedException {
        try {
            return etcd.metrics(address);
        } catch (IOException e) {
            LOG.debug("etcd at {} did not return its metrics: {}", address, e.getMessage());
            return "";
        }
    }

    /// Returns the value of a series; 0 if it is absent.
    private static long gauge(String metrics, String series) {
        Matcher line = Pattern.compile("(?m)^" + Pattern.quote(series) + " (-?\\d+(\\.\\d+)?(e[-+]\\d+)?)$")
                .matcher(metrics);
        return line.find() ? (long) Double.parseDouble(line.group(1)) : 0;
    }

    private List<Member> members(List<Address> asked, Map<String, Reply> replies) throws InterruptedException {
        List<Reply> sources = replies.values().stream()
                .sorted(Comparator.comparing(Reply::leader)
                        .thenComparing(Reply::hasLeader)
                        .reversed())
                .toList();
        for (Reply source : sources) {
            try {
                return members(source, asked, replies);
            } catch (IOException | IllegalArgumentException | JacksonException e) {
                LOG.debug("etcd at {} did not list its members: {}", source.address(), e.getMessage());
            }
        }
        return List.of();
    }

    private List<Member> members(Reply source, List<Address> asked, Map<String, Reply> replies)
            throws IOException, InterruptedException {
        List<String> tried = asked.stream().map(Address::toString).toList();
        List<Member> members = new ArrayList<>();
        String metrics = null;
        for (JsonNode listed : etcd.call(source.address(), "cluster/member/list", Json.object())
                .path("members")) {
            String id = hexadecimal(listed.path("ID").asString());
            boolean learner = listed.path("isLearner").asBoolean();
            List<String> addresses = Stream.of("clientURLs", "peerURLs")
                    .flatMap(name -> listed.path(name).valueStream())
                    .map(url -> url.asString().replaceFirst("^\\w+://", ""))
                    .toList();
            Optional<String> known = addresses.stream().filter(tried::contains).findFirst();
            Reply reply = replies.get(id);
            if (reply != null) {
                String address = known.orElse(reply.address().toString());
                members.add(new Member(id, address, true, reply.hasLeader(), reply.leader(), learner));
            } else if (known.isPresent()) {
                members.add(new Member(id, known.get(), false, false, false, learner));
            } else {
                metrics = metrics == null ? metricsOrNothing(source.address()) : metrics;
                String link = "etcd_network_active_peers{Local=\"%s\",Remote=\"%s\"}".formatted(source.id(), id);
                boolean linked = gauge(metrics, link) > 0;
                String address = addresses.isEmpty() ? id : addresses.getFirst();
                members.add(new Member(id, address, linked, linked && source.hasLeader(), false, learner));
            }
        }
        members.sort(Comparator.comparing(Member::address));
        return members;
    }

    private static String hexadecimal(String decimal) {
        return Long.toHexString(Long.parseUnsignedLong(decimal));
    }
}
