import static org.apache.kafka.clients.consumer.AcknowledgeType.RELEASE;

import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ListGroupsOptions;
import org.apache.kafka.clients.admin.ShareGroupDescription;
import org.apache.kafka.common.GroupState;
import org.apache.kafka.common.errors.GroupIdNotFoundException;
import org.apache.kafka.common.errors.GroupNotEmptyException;

/** The admin client's operations on share groups. */
final class ShareAdministration {
    private ShareAdministration() {}

    static void addTo(Queues suite) {
        suite.add("a share group with a member is listed and described, and cannot be changed", ShareAdministration::active);
        suite.add("altering offsets creates a share group, and resets delivery counts", ShareAdministration::alter);
        suite.add("a share group starts again after its offsets or the group are deleted", ShareAdministration::delete);
    }

    private static ShareGroupDescription describe(ShareQueue queue) throws Exception {
        return Suite.get(queue.admin.describeShareGroups(List.of(queue.name)).all()).get(queue.name);
    }

    private static boolean isListed(ShareQueue queue, ListGroupsOptions options) throws Exception {
        return Suite.get(queue.admin.listGroups(options).all()).stream().anyMatch(group -> group.groupId().equals(queue.name));
    }

    /** A member releases these deliveries and leaves. */
    private static void visit(ShareQueue queue, String deliveries) throws Exception {
        ShareMember member = queue.join();
        Suite.same(ShareMember.deliveries(member.take(1, value -> RELEASE)), deliveries, "deliveries");
        member.consumer.close();
        Suite.eventually("the group is empty", () -> describe(queue).groupState() == GroupState.EMPTY);
    }

    private static void active(ShareQueue queue) throws Exception {
        queue.send("a");
        queue.join(Map.of("client.id", "worker", "client.rack", "east")).accepts("a");
        ShareGroupDescription group = describe(queue);
        Suite.same(group.groupState(), GroupState.STABLE, "state");
        var members = group.members().stream().map(member -> List.of(member.clientId(), member.rackId(), member.assignment().topicPartitions()));
        Suite.same(members.toList(), List.of(List.of("worker", Optional.of("east"), Set.of(queue.partition))), "members");
        Suite.check(isListed(queue, ListGroupsOptions.forShareGroups()), "it is listed as a share group");
        Suite.check(!isListed(queue, ListGroupsOptions.forConsumerGroups()), "it is not listed as a consumer group");
        Admin admin = queue.admin;
        Suite.refused(GroupIdNotFoundException.class, () -> Suite.get(admin.describeConsumerGroups(List.of(queue.name)).all()));
        Suite.refused(GroupNotEmptyException.class, () -> Suite.get(admin.alterShareGroupOffsets(queue.name, Map.of(queue.partition, 0L)).all()));
        Suite.refused(GroupNotEmptyException.class, () -> Suite.get(admin.deleteShareGroupOffsets(queue.name, Set.of(queue.name)).all()));
        Suite.refused(GroupNotEmptyException.class, () -> Suite.get(admin.deleteShareGroups(List.of(queue.name)).all()));
        queue.awaitProgress(1, 0);
    }

    private static void alter(ShareQueue queue) throws Exception {
        queue.send("a", "b", "c");
        queue.awaitMetadata();
        Suite.get(queue.admin.alterShareGroupOffsets(queue.name, Map.of(queue.partition, 2L)).all());
        queue.awaitProgress(2, 1);
        visit(queue, "c#1");
        Suite.get(queue.admin.alterShareGroupOffsets(queue.name, Map.of(queue.partition, 1L)).all());
        visit(queue, "b#1 c#1");
    }

    private static void delete(ShareQueue queue) throws Exception {
        queue.send("a");
        visit(queue, "a#1");
        Suite.get(queue.admin.deleteShareGroupOffsets(queue.name, Set.of(queue.name)).all());
        Suite.same(queue.progress(), List.of(), "offsets");
        visit(queue, "a#1");
        Suite.get(queue.admin.deleteShareGroups(List.of(queue.name)).all());
        Suite.refused(GroupIdNotFoundException.class, () -> describe(queue));
        queue.configure(Map.of("share.auto.offset.reset", "earliest"));
        visit(queue, "a#1");
    }
}
