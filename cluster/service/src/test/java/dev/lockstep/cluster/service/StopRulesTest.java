package dev.lockstep.cluster.service;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import java.util.List;
import java.util.Set;
import java.util.stream.Stream;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class StopRulesTest {
    private static Set<String> hosts(String letters) {
        return Set.of(letters.split("", 0));
    }

    /// The host `a` stops. A dash is a member of etcd outside the cluster.
    @ParameterizedTest(name = "{0}")
    @CsvSource({
        "a reboot of one host,                    bc,   abc, abc, abc, false",
        "the second host to stop,                 c,    abc, ac,  ---, true",
        "the other replica is out of sync,        bc,   abc, ac,  abc, true",
        "the only replica,                        bc,   a,   a,   abc, true",
        "the volume cannot write anyway,          d,    abc, abc, ---, false",
        "neither a replica nor etcd,              de,   de,  de,  bcd, false",
        "the second member of etcd to stop,       cde,  cde, cde, abc, true",
        "the first member of etcd to stop,        bcde, cde, cde, abc, false",
        "a replica cannot leave without etcd,     de,   ade, ade, bcd, true"
    })
    void a_host_is_needed_for_replicas_and_for_etcd(
            String situation, String others, String members, String inSync, String etcd, boolean needed) {
        List<Member> all = hosts(members).stream()
                .map(name -> new Member(name, name + ":1", name + ":2"))
                .toList();
        String primary = inSync.substring(0, 1);
        Membership volume =
                Membership.first(primary, all, 0).next(primary, hosts(members)).next(primary, hosts(inSync));
        List<List<String>> etcdHosts = Stream.of(etcd.split("", 0))
                .map(host -> host.equals("-") ? List.<String>of() : List.of(host))
                .toList();
        assertEquals(needed, StopRules.isNeeded("a", hosts(others), volume, etcdHosts), situation);
    }
}
