/// The text of docs/reference/redis-commands.md about concurrent commands; `ReplicaMeetingTests` verifies it.
enum ReplicaNotes {
    static let text = """
        Concurrent commands, a moment apart or during a partition, merge by these rules:

        - Writes to a key with a time to live expire with it, even concurrent writes of another replica. So a limiter of `INCR` and
          `EXPIRE` never leaves a counter without expiry. A write after the expiry creates a new key.
        - Of several times to live the longest wins, and `PERSIST` is longer than any. Extending a key's life at any replica keeps
          the whole key, even if the others have expired it meanwhile. After `DEL` it stays deleted, except for concurrent writes,
          which keep the key's former expiry.
        - `SET` also sets the key's time to live, to none without `EX`: the later `SET` wins with its value and its expiry.
          `APPEND` and other commands that change a part of a string leave the expiry alone.
        - The replica that set the expiry deletes the key, and notifies the others. They hide the key from that time on, and delete
          it themselves a minute later if that replica is away.
        - `SADD` and `ZADD` of an existing member count as adding it: it survives a concurrent `SREM` or `ZREM`.
        - Floats are added as Redis adds them on x86-64, whatever the processor is.
        - `INCR`, `HINCRBY` and `ZINCRBY` add up. `INCRBYFLOAT` and `HINCRBYFLOAT` write the whole value, and the later one wins:
          count in integers (cents), or in a sorted set. A sum beyond 64 bits shows as the nearest number that fits, and continues
          from its true value; the reply of `INCR` is then based on the number shown.
        - If a key gets two types, the later one wins.
        - If `XADD` gave two entries the same id, the later keeps it, and the other gets the next free one. A stream's last id is
          the highest ever given, even if that entry was deleted.
        - `BLPOP`, `LPOP` and other conditional commands are atomic on their own replica: two that pop at once may get the same
          element. Consume a queue at one replica.

        The replica whose command would otherwise lose enforces these rules when it learns of the other command.

        Single commands:
        """

    /// `ReplicaConsumerTests` verifies this text.
    static let streams = """
        Under `strong` a consumer group works as Redis's, from any replica. Under `eventual` it delivers each entry **at least
        once**, and a job must be safe to run twice:

        | concurrently at two replicas | afterwards |
        | --- | --- |
        | both deliver an entry | two consumers have it, and it is pending at the later one. Without a partition this happens too, when both read at the same moment |
        | one adds an entry with a lower id than the other has delivered | `>` delivers it, out of the order of the ids. A plain `XREAD` misses it |
        | one acknowledges, the other delivers or claims | it stays acknowledged |
        | both create the group, or set its id | the lower id wins |
        | one destroys the group or deletes the key, the other reads | the group is gone; an empty stream may stay |
        | both give an id to different entries | both are delivered, one of them under a new id |

        For that an eventual group keeps a record of each acknowledged entry until the entry is deleted, so trim the stream.

        Other differences from Redis:

        - Under `eventual`, `XADD *` gives ids such as `1798097691502-6865`: the last part is the replica's own, so that no two
          make the same id. `lag` is the number of entries that `>` would deliver, and `entries-read` is `entries-added` less
          that. If two replicas remove entries at once, `entries-added` counts the removals of one.
        - `MAXLEN ~` and `MINID ~` trim `stream-node-max-entries` at a time (100; under `strong` the leader's setting), whatever
          their size. `radix-tree-keys` and `radix-tree-nodes` follow from the length.
        - `XTRIM … MINID` goes by the ids. After an `XSETID` back behind deleted entries Redis keeps later ones behind those,
          and stops at the first deleted one that is greater.
        """
}
