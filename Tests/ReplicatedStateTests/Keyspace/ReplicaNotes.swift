/// What docs/COMMANDS.md says of commands that hadn't seen each other; `ReplicaMeetingTests` holds it.
enum ReplicaNotes {
    static let text = """
        Commands of replicas that haven't heard of each other, a moment apart or for as long as a link is down:

        - What is written to a key with a time to live ends with it, also what another replica writes in that moment: a limiter
          of `INCR` and `EXPIRE` leaves no counter without an end. What is written once the time has come is a new key.
        - Of several times to live the longest wins, and `PERSIST` is longer than any. Whoever prolongs a key's life, wherever,
          keeps the whole key, though the others have deleted it meanwhile, since its time had come for them. After `DEL` it
          stays deleted, but for what was written beside that, which keeps the time that the key had.
        - `SET` says how long the key is to live, and without `EX` for good: the later `SET` wins with its value and its time.
          `APPEND` and others that change a part of a string say nothing of it.
        - The replica that set the time deletes the key, and says so to the others, which hide it from that time on; without
          it they delete it themselves a minute later.
        - `SADD` and `ZADD` of a member that is there count as adding it: it stays beside another's `SREM` or `ZREM`.
        - `INCR`, `HINCRBY` and `ZINCRBY` add up. `INCRBYFLOAT` and `HINCRBYFLOAT` write the whole value, of which the later
          stays: count in whole parts (cents), or in a sorted set. A sum beyond 64 bits shows the nearest that fits, and counts
          on from what it really is; what `INCR` answers there goes by the number that was shown.
        - Of two types of one key the later stays.
        - Two entries that `XADD` gave the same id both stay, the later with it, the other with the next that is free. A stream's
          last id is the highest that was given, whatever has been deleted.
        - `BLPOP`, `LPOP` and other conditional commands are atomic on their own replica: two that pop at once may get the same
          element. Consume a queue at one replica.

        Each of these is said by the replica whose command would else come off badly, once it hears of the other, in changes
        that earlier versions understand too. So a group of both stays equal; what clients of an earlier one write is without
        these rules.

        And of single commands:
        """

    /// `ReplicaConsumerTests` holds it.
    static let streams = """
        Under `strong` a consumer group works as Redis's, from any replica. Under `eventual` it delivers each entry **at least
        once**, and a job has to bear running twice:

        | at two replicas that haven't heard of each other | afterwards |
        | --- | --- |
        | both deliver an entry | two consumers have it, and it is pending at the later one. Without a cut this happens too, when both read at the same moment |
        | one adds an entry with a lower id than the other has delivered | `>` delivers it, out of the order of the ids. A plain `XREAD` misses it |
        | one acknowledges, the other delivers or claims | it stays acknowledged |
        | both create the group, or set its id | the lower id counts |
        | one destroys the group or deletes the key, the other reads | the group is gone; an empty stream may stay |
        | both give an id to different entries | both are delivered, one of them under a new id |

        For that an eventual group keeps a record of each acknowledged entry until the entry is deleted, so trim the stream.

        Other differences from Redis:

        - Under `eventual`, `XADD *` gives ids such as `1798097691502-6865`: the last part is the replica's own, so that no two
          make the same id. `lag` is the number of entries that `>` would deliver, and `entries-read` is `entries-added` less
          that. Where two replicas remove entries at once, `entries-added` counts the removals of one.
        - `MAXLEN ~` and `MINID ~` trim `stream-node-max-entries` at a time (100; under `strong` the leader's setting), whatever
          their size. `radix-tree-keys` and `radix-tree-nodes` follow from the length.
        - `XTRIM … MINID` goes by the ids. After an `XSETID` back behind deleted entries Redis keeps later ones behind those,
          and stops at the first deleted one that is greater.

        Replicas of release 0.1.0 have no consumer groups:

        | beside such a replica | |
        | --- | --- |
        | `eventual` | It stores the groups and passes them on, and shows them once it is upgraded. Until then its `MESH.DIGEST` differs, its subscribers hear `xadd` or `xdel` when a group changes or entries are removed, and a `RENAME`, `COPY` or `MOVE` sent to it leaves the groups behind. |
        | `strong` | `XGROUP CREATE` is refused, and `entries-added` doesn't count removed entries. One that joins a state with groups stops serving it, and its log says `update mesh`. |
        """
}
