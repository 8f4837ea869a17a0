#define _GNU_SOURCE
#include "held_dials.h"

#include <arpa/inet.h>
#include <endian.h>
#include <errno.h>
#include <linux/netfilter.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nf_tables_compat.h>
#include <linux/netfilter/nfnetlink.h>
#include <linux/netfilter/nfnetlink_queue.h>
#include <linux/netfilter/xt_NFQUEUE.h>
#include <linux/netlink.h>
#include <netinet/in.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

enum { QUEUE = 0, WAITING_MAXIMUM = 1024, FLAGS_OFFSET = 13, ADDRESSES_OFFSET = 12, LOOPBACK_INDEX = 1 };
enum { FIN_SYN_RST_ACK = 0x17, SYN = 0x02 };

static const char table_name[] = "mesh";

/// Messages one behind the other, with attributes inside each other.
struct writer {
    _Alignas(struct nlmsghdr) char bytes[8192];
    size_t size;
    /// The chain that rules are added to.
    const char *chain;
    uint32_t sequence;
};

static struct nlmsghdr *begin(struct writer *out, int subsystem, int type, int flags, int family, uint16_t resource) {
    struct nlmsghdr *header = (struct nlmsghdr *)(out->bytes + out->size);
    *header = (struct nlmsghdr){.nlmsg_type = (uint16_t)(subsystem << 8 | type),
                                .nlmsg_flags = (uint16_t)(NLM_F_REQUEST | flags),
                                .nlmsg_seq = ++out->sequence};
    struct nfgenmsg *message = NLMSG_DATA(header);
    *message = (struct nfgenmsg){.nfgen_family = (uint8_t)family, .version = NFNETLINK_V0, .res_id = htons(resource)};
    out->size += NLMSG_LENGTH(sizeof *message);
    return header;
}

static void end(struct writer *out, struct nlmsghdr *header) {
    header->nlmsg_len = (uint32_t)(out->bytes + out->size - (char *)header);
}

static struct nlattr *open_attribute(struct writer *out, int type) {
    struct nlattr *attribute = (struct nlattr *)(out->bytes + out->size);
    attribute->nla_type = (uint16_t)type;
    out->size += NLA_HDRLEN;
    return attribute;
}

static void close_attribute(struct writer *out, struct nlattr *attribute) {
    attribute->nla_len = (uint16_t)(out->bytes + out->size - (char *)attribute);
    while (out->size % NLA_ALIGNTO) out->bytes[out->size++] = 0;
}

static void put(struct writer *out, int type, const void *value, size_t size) {
    struct nlattr *attribute = open_attribute(out, type);
    memcpy(out->bytes + out->size, value, size);
    out->size += size;
    close_attribute(out, attribute);
}

static void put_text(struct writer *out, int type, const char *text) { put(out, type, text, strlen(text) + 1); }

static void put_number(struct writer *out, int type, uint32_t number) {
    number = htonl(number);
    put(out, type, &number, sizeof number);
}

static void put_value(struct writer *out, int type, const void *value, size_t size) {
    struct nlattr *data = open_attribute(out, type | NLA_F_NESTED);
    put(out, NFTA_DATA_VALUE, value, size);
    close_attribute(out, data);
}

static void put_byte(struct writer *out, int type, uint8_t byte) { put_value(out, type, &byte, 1); }

// An expression of a rule: its element, and what it says.
struct expression {
    struct nlattr *element, *data;
};

static struct expression begin_expression(struct writer *out, const char *name) {
    struct expression expression = {.element = open_attribute(out, NFTA_LIST_ELEM | NLA_F_NESTED)};
    put_text(out, NFTA_EXPR_NAME, name);
    expression.data = open_attribute(out, NFTA_EXPR_DATA | NLA_F_NESTED);
    return expression;
}

static void end_expression(struct writer *out, struct expression expression) {
    close_attribute(out, expression.data);
    close_attribute(out, expression.element);
}

static void compare_bytes(struct writer *out, enum nft_cmp_ops operation, const void *value, size_t size) {
    struct expression expression = begin_expression(out, "cmp");
    put_number(out, NFTA_CMP_SREG, NFT_REG_1);
    put_number(out, NFTA_CMP_OP, operation);
    put_value(out, NFTA_CMP_DATA, value, size);
    end_expression(out, expression);
}

static void compare(struct writer *out, enum nft_cmp_ops operation, uint8_t byte) {
    compare_bytes(out, operation, &byte, 1);
}

static void load_meta(struct writer *out, enum nft_meta_keys key) {
    struct expression expression = begin_expression(out, "meta");
    put_number(out, NFTA_META_DREG, NFT_REG_1);
    put_number(out, NFTA_META_KEY, key);
    end_expression(out, expression);
}

static void load(struct writer *out, enum nft_payload_bases header, uint32_t offset, uint32_t size) {
    struct expression expression = begin_expression(out, "payload");
    put_number(out, NFTA_PAYLOAD_DREG, NFT_REG_1);
    put_number(out, NFTA_PAYLOAD_BASE, header);
    put_number(out, NFTA_PAYLOAD_OFFSET, offset);
    put_number(out, NFTA_PAYLOAD_LEN, size);
    end_expression(out, expression);
}

static void is_protocol(struct writer *out, uint8_t protocol) {
    load_meta(out, NFT_META_L4PROTO);
    compare(out, NFT_CMP_EQ, protocol);
}

static void is_family(struct writer *out, uint8_t family) {
    load_meta(out, NFT_META_NFPROTO);
    compare(out, NFT_CMP_EQ, family);
}

/// The rest of the rule is for a few packets a second.
static void is_rare(struct writer *out) {
    struct expression expression = begin_expression(out, "limit");
    const uint64_t rate = htobe64(10), seconds = htobe64(1);
    put(out, NFTA_LIMIT_RATE, &rate, sizeof rate);
    put(out, NFTA_LIMIT_UNIT, &seconds, sizeof seconds);
    put_number(out, NFTA_LIMIT_BURST, 20);
    end_expression(out, expression);
}

static void is_no_first_segment(struct writer *out) {
    load(out, NFT_PAYLOAD_TRANSPORT_HEADER, FLAGS_OFFSET, 1);
    struct expression expression = begin_expression(out, "bitwise");
    put_number(out, NFTA_BITWISE_SREG, NFT_REG_1);
    put_number(out, NFTA_BITWISE_DREG, NFT_REG_1);
    put_number(out, NFTA_BITWISE_LEN, 1);
    put_byte(out, NFTA_BITWISE_MASK, FIN_SYN_RST_ACK);
    put_byte(out, NFTA_BITWISE_XOR, 0);
    end_expression(out, expression);
    compare(out, NFT_CMP_NEQ, SYN);
}

/// Without one the rest of the rule is passed over.
static void has_socket(struct writer *out) {
    struct expression expression = begin_expression(out, "socket");
    put_number(out, NFTA_SOCKET_KEY, NFT_SOCKET_TRANSPARENT);
    put_number(out, NFTA_SOCKET_DREG, NFT_REG_1);
    end_expression(out, expression);
}

static void let_in(struct writer *out) {
    struct expression expression = begin_expression(out, "immediate");
    put_number(out, NFTA_IMMEDIATE_DREG, NFT_REG_VERDICT);
    struct nlattr *data = open_attribute(out, NFTA_IMMEDIATE_DATA | NLA_F_NESTED);
    struct nlattr *value = open_attribute(out, NFTA_DATA_VERDICT | NLA_F_NESTED);
    put_number(out, NFTA_VERDICT_CODE, NF_ACCEPT);
    close_attribute(out, value);
    close_attribute(out, data);
    end_expression(out, expression);
}

/// Kernels have the one or the other: nftables' own word for it, or that of iptables.
enum way { BY_EXPRESSION, BY_TARGET };

static void hold(struct writer *out, enum way way) {
    struct expression expression = begin_expression(out, way == BY_EXPRESSION ? "queue" : "target");
    if (way == BY_EXPRESSION) {
        uint16_t number = htons(QUEUE), total = htons(1), flags = htons(NFT_QUEUE_FLAG_BYPASS);
        put(out, NFTA_QUEUE_NUM, &number, sizeof number);
        put(out, NFTA_QUEUE_TOTAL, &total, sizeof total);
        put(out, NFTA_QUEUE_FLAGS, &flags, sizeof flags);
    } else {
        struct xt_NFQ_info_v3 info = {.queuenum = QUEUE, .queues_total = 1, .flags = NFQ_FLAG_BYPASS};
        put_text(out, NFTA_TARGET_NAME, "NFQUEUE");
        put_number(out, NFTA_TARGET_REV, 3);
        put(out, NFTA_TARGET_INFO, &info, sizeof info);
    }
    end_expression(out, expression);
}

// A rule: its message, and its list of expressions.
struct rule {
    struct nlmsghdr *message;
    struct nlattr *list;
};

static struct rule begin_rule(struct writer *out, int flags) {
    struct rule rule = {.message = begin(out, NFNL_SUBSYS_NFTABLES, NFT_MSG_NEWRULE,
                                         NLM_F_CREATE | NLM_F_APPEND | flags, NFPROTO_INET, 0)};
    put_text(out, NFTA_RULE_TABLE, table_name);
    put_text(out, NFTA_RULE_CHAIN, out->chain);
    rule.list = open_attribute(out, NFTA_RULE_EXPRESSIONS | NLA_F_NESTED);
    return rule;
}

static void end_rule(struct writer *out, struct rule rule) {
    close_attribute(out, rule.list);
    end(out, rule.message);
}

static void begin_chain(struct writer *out, const char *name, enum nf_inet_hooks place) {
    struct nlmsghdr *chain = begin(out, NFNL_SUBSYS_NFTABLES, NFT_MSG_NEWCHAIN, NLM_F_CREATE, NFPROTO_INET, 0);
    put_text(out, NFTA_CHAIN_TABLE, table_name);
    put_text(out, NFTA_CHAIN_NAME, name);
    struct nlattr *hook = open_attribute(out, NFTA_CHAIN_HOOK | NLA_F_NESTED);
    put_number(out, NFTA_HOOK_HOOKNUM, place);
    put_number(out, NFTA_HOOK_PRIORITY, 0);
    close_attribute(out, hook);
    put_text(out, NFTA_CHAIN_TYPE, "filter");
    end(out, chain);
    out->chain = name;
}

static void end_letting_in(struct writer *out, struct rule rule) {
    let_in(out);
    end_rule(out, rule);
}

static void end_holding(struct writer *out, struct rule rule, enum way way) {
    hold(out, way);
    end_rule(out, rule);
}

static void begin_dials(struct writer *out) {
    begin_chain(out, "dials", NF_INET_LOCAL_IN);
    struct rule rule = begin_rule(out, 0);
    is_protocol(out, IPPROTO_TCP);
    is_no_first_segment(out);
    end_letting_in(out, rule);
}

static void write_mesh_rules(struct writer *out, enum way way) {
    begin_dials(out);
    struct rule rule = begin_rule(out, 0);
    has_socket(out);
    end_letting_in(out, rule);
    rule = begin_rule(out, 0);
    is_protocol(out, IPPROTO_TCP);
    end_holding(out, rule, way);
    rule = begin_rule(out, NLM_F_ACK);
    is_protocol(out, IPPROTO_UDP);
    end_holding(out, rule, way);
}

/// A rule for TCP from the workload's address to the same.
static struct rule begin_own_rule(struct writer *out, uint32_t own) {
    const uint32_t addresses[] = {htonl(own), htonl(own)};
    struct rule rule = begin_rule(out, 0);
    is_protocol(out, IPPROTO_TCP);
    is_family(out, NFPROTO_IPV4);
    load(out, NFT_PAYLOAD_NETWORK_HEADER, ADDRESSES_OFFSET, sizeof addresses);
    compare_bytes(out, NFT_CMP_EQ, addresses, sizeof addresses);
    return rule;
}

static void write_workload_rules(struct writer *out, enum way way, uint32_t own) {
    static const struct {
        uint8_t family, icmp, echo_request, destination_offset, first_group;
    } families[] = {{NFPROTO_IPV4, IPPROTO_ICMP, 8, 16, 224}, {NFPROTO_IPV6, IPPROTO_ICMPV6, 128, 24, 0xFF}};
    begin_dials(out);
    // A transparent socket is the sidecar's, which has to hear of each connection.
    struct rule rule = begin_own_rule(out, own);
    has_socket(out);
    compare(out, NFT_CMP_EQ, 0);
    end_letting_in(out, rule);
    end_holding(out, begin_own_rule(out, own), way);

    begin_chain(out, "sent", NF_INET_LOCAL_OUT);
    rule = begin_rule(out, 0);
    is_protocol(out, IPPROTO_TCP);
    end_letting_in(out, rule);
    rule = begin_rule(out, 0);
    const uint32_t loopback = LOOPBACK_INDEX;
    load_meta(out, NFT_META_OIF);
    compare_bytes(out, NFT_CMP_EQ, &loopback, sizeof loopback);
    end_letting_in(out, rule);
    for (int index = 0; index < 2; index++) {
        rule = begin_rule(out, 0);
        is_protocol(out, families[index].icmp);
        load(out, NFT_PAYLOAD_TRANSPORT_HEADER, 0, 1);
        compare(out, NFT_CMP_EQ, families[index].echo_request);
        end_holding(out, rule, way);
        rule = begin_rule(out, index == 1 ? NLM_F_ACK : 0);
        is_protocol(out, IPPROTO_UDP);
        is_family(out, families[index].family);
        load(out, NFT_PAYLOAD_NETWORK_HEADER, families[index].destination_offset, 1);
        compare(out, NFT_CMP_GTE, families[index].first_group);
        is_rare(out);
        end_holding(out, rule, way);
    }
}

static void write_table(struct writer *out, enum way way, uint32_t own) {
    end(out, begin(out, 0, NFNL_MSG_BATCH_BEGIN, 0, AF_UNSPEC, NFNL_SUBSYS_NFTABLES));
    struct nlmsghdr *table = begin(out, NFNL_SUBSYS_NFTABLES, NFT_MSG_NEWTABLE, NLM_F_CREATE, NFPROTO_INET, 0);
    put_text(out, NFTA_TABLE_NAME, table_name);
    end(out, table);
    if (own == 0) {
        write_mesh_rules(out, way);
    } else {
        write_workload_rules(out, way, own);
    }
    end(out, begin(out, 0, NFNL_MSG_BATCH_END, 0, AF_UNSPEC, NFNL_SUBSYS_NFTABLES));
}

static void write_queue(struct writer *out) {
    struct nlmsghdr *queue = begin(out, NFNL_SUBSYS_QUEUE, NFQNL_MSG_CONFIG, NLM_F_ACK, AF_UNSPEC, QUEUE);
    struct nfqnl_msg_config_cmd command = {.command = NFQNL_CFG_CMD_BIND};
    put(out, NFQA_CFG_CMD, &command, sizeof command);
    struct nfqnl_msg_config_params parameters = {
        .copy_range = htonl(sizeof((struct mesh_held_dial *)0)->packet), .copy_mode = NFQNL_COPY_PACKET};
    put(out, NFQA_CFG_PARAMS, &parameters, sizeof parameters);
    put_number(out, NFQA_CFG_QUEUE_MAXLEN, WAITING_MAXIMUM);
    // What finds no room goes on as if nobody held it.
    put_number(out, NFQA_CFG_MASK, NFQA_CFG_F_FAIL_OPEN);
    put_number(out, NFQA_CFG_FLAGS, NFQA_CFG_F_FAIL_OPEN);
    end(out, queue);
}

/// The kernel has answered by the time that send(2) returns: each message that it refuses, and the last one.
static int say(int descriptor, const struct writer *out) {
    if (send(descriptor, out->bytes, out->size, 0) < 0) return -1;
    int code = EPROTO, has_failed = 0;
    _Alignas(struct nlmsghdr) char answer[4096];
    while (recv(descriptor, answer, sizeof answer, 0) >= (ssize_t)NLMSG_LENGTH(sizeof(struct nlmsgerr))) {
        const struct nlmsghdr *header = (const struct nlmsghdr *)answer;
        if (header->nlmsg_type != NLMSG_ERROR || has_failed) continue;
        code = -((const struct nlmsgerr *)NLMSG_DATA(header))->error;
        has_failed = code != 0;
    }
    errno = code;
    return code == 0 ? 0 : -1;
}

int mesh_dials_socket(void) {
    int descriptor = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC | SOCK_NONBLOCK, NETLINK_NETFILTER);
    if (descriptor < 0) return -1;
    struct sockaddr_nl address = {.nl_family = AF_NETLINK};
    if (bind(descriptor, (struct sockaddr *)&address, sizeof address) == 0) return descriptor;
    int code = errno;
    close(descriptor);
    errno = code;
    return -1;
}

int mesh_hold_dials(int descriptor, uint32_t own) {
    struct writer queue = {.size = 0};
    write_queue(&queue);
    if (say(descriptor, &queue) != 0) return -1;
    // The target first: a kernel that has to look for the module of an expression takes 10 ms to say that it has none.
    struct writer table = {.size = 0};
    write_table(&table, BY_TARGET, own);
    if (say(descriptor, &table) == 0) return 0;
    table = (struct writer){.size = 0};
    write_table(&table, BY_EXPRESSION, own);
    return say(descriptor, &table);
}

int mesh_next_held_dial(int descriptor, struct mesh_held_dial *found) {
    _Alignas(struct nlmsghdr) char bytes[1024];
    for (;;) {
        ssize_t size = recv(descriptor, bytes, sizeof bytes, 0);
        // ENOBUFS: some were let go, since nobody read them in time.
        if (size < 0 && (errno == EINTR || errno == ENOBUFS)) continue;
        if (size < 0) return errno == EAGAIN ? 0 : -1;
        const struct nlmsghdr *header = (const struct nlmsghdr *)bytes;
        if (!NLMSG_OK(header, (size_t)size) || header->nlmsg_type != (NFNL_SUBSYS_QUEUE << 8 | NFQNL_MSG_PACKET))
            continue;
        memset(found, 0, sizeof *found);
        const char *next = (const char *)NLMSG_DATA(header) + NLMSG_ALIGN(sizeof(struct nfgenmsg));
        const char *limit = bytes + header->nlmsg_len;
        while (next + NLA_HDRLEN <= limit) {
            const struct nlattr *attribute = (const struct nlattr *)next;
            if (attribute->nla_len < NLA_HDRLEN || next + attribute->nla_len > limit) break;
            size_t length = attribute->nla_len - NLA_HDRLEN;
            const char *value = next + NLA_HDRLEN;
            if ((attribute->nla_type & NLA_TYPE_MASK) == NFQA_PACKET_HDR && length >= 4) {
                memcpy(&found->number, value, 4);
                found->number = ntohl(found->number);
            } else if ((attribute->nla_type & NLA_TYPE_MASK) == NFQA_PAYLOAD) {
                found->size = (uint32_t)(length < sizeof found->packet ? length : sizeof found->packet);
                memcpy(found->packet, value, found->size);
            }
            next += NLA_ALIGN(attribute->nla_len);
        }
        return 1;
    }
}

static int judge(int descriptor, int type, uint32_t verdict, uint32_t number) {
    struct writer out = {.size = 0};
    struct nlmsghdr *message = begin(&out, NFNL_SUBSYS_QUEUE, type, 0, AF_UNSPEC, QUEUE);
    struct nfqnl_msg_verdict_hdr header = {.verdict = htonl(verdict), .id = htonl(number)};
    put(&out, NFQA_VERDICT_HDR, &header, sizeof header);
    end(&out, message);
    return send(descriptor, out.bytes, out.size, 0) < 0 ? -1 : 0;
}

int mesh_release_dial(int descriptor, uint32_t number, int passes) {
    return judge(descriptor, NFQNL_MSG_VERDICT, passes ? NF_ACCEPT : NF_DROP, number);
}

int mesh_forget_dials(int descriptor) {
    return judge(descriptor, NFQNL_MSG_VERDICT_BATCH, NF_DROP, INT32_MAX);
}
