//! The reasons for which an entry is recorded as refused or a read fails, in words.

use super::Lang;

const REASONS: &[(&str, &str, &str)] = &[
    ("CURRENCY_UNKNOWN", "The journal has no such currency", "账簿不含该币种"),
    ("ACCOUNT_INVALID", "The account's name is not valid", "账户名称无效"),
    ("KEY_INVALID", "The key is not valid", "幂等键无效"),
    ("KEY_CONFLICT", "Another entry has this key", "幂等键已被其他分录使用"),
    ("BUSINESS_DATE_INVALID", "The date is not valid", "日期无效"),
    ("BUSINESS_DATE_CLOSED", "The business date is closed", "该营业日已日切"),
    ("BUSINESS_DATE_NOT_OPEN", "The business date is not open yet", "该营业日尚未开始"),
    ("ENTRY_REFUSED", "The entry was refused", "分录已被拒绝"),
    ("LINK_INVALID", "The link is not valid", "关联无效"),
    ("ACCOUNT_RULE_INVALID", "The account's settings are not valid", "账户设置无效"),
    ("ACCOUNT_UNKNOWN", "The account is not declared", "账户未开立"),
    ("ACCOUNT_CONFLICT", "The account is declared otherwise", "与已开立的账户冲突"),
    ("ACCOUNT_FROZEN", "The account is frozen", "账户已冻结"),
    ("ACCOUNT_CLOSED", "The account is closed", "账户已销户"),
    ("ACCOUNT_NOT_EMPTY", "The account is not empty", "账户仍有余额或圈存"),
    ("ACCOUNT_NOT_FOUND", "No such account", "账户不存在"),
    ("ACCOUNTS_FULL", "Too many accounts", "账户数量已达上限"),
    ("AMOUNT_INVALID", "The amount is not valid", "金额无效"),
    ("LIMIT_EXCEEDED", "A limit would be exceeded", "超出限额"),
    ("TARGET_NOT_FOUND", "The linked entry does not exist", "原分录不存在"),
    ("TARGET_MISMATCH", "It does not fit the linked entry", "与原分录不符"),
    ("TARGET_KIND", "The linked entry is of the wrong kind", "原分录类型不符"),
    ("REVERSED_ALREADY", "It is reversed already", "原分录已冲正"),
    ("REVERSAL_EXCEEDS", "It would undo more than is left", "超出可冲正金额"),
    ("HOLD_RESOLVED", "The hold has ended", "圈存已结束"),
    ("HOLD_EXPIRED", "The hold has expired", "圈存已过期"),
    ("HOLD_EXCEEDED", "More than the hold reserves", "超出圈存金额"),
    ("HOLDS_FULL", "Too many open holds", "圈存数量已达上限"),
    ("CUTOFF_CONFLICT", "The cut-off names another date", "日切日期不符"),
    ("SESSION_CLOSED", "The session is closed", "场次已关闭"),
    ("SESSION_NOT_FOUND", "No such session", "场次不存在"),
    ("SESSIONS_UNUSED", "This journal has no sessions", "该账簿未启用清算场次"),
    ("JOURNAL_NAME_INVALID", "That is no journal's name", "账簿名称无效"),
    ("JOURNAL_NOT_FOUND", "No such journal", "账簿不存在"),
    ("ENTRY_NOT_FOUND", "No such entry", "分录不存在"),
    ("REFERENCE_INVALID", "The reference is not valid", "参考号无效"),
    ("RANGE_INVALID", "The range is not valid", "范围无效"),
    ("PAGE_TOKEN_INVALID", "This page does not exist", "该页不存在"),
    ("DAY_OPEN", "The business date is not frozen yet", "该营业日尚未关账"),
    ("DAY_NOT_FOUND", "No such frozen business date", "没有该已关账营业日"),
    ("DAY_NOT_READY", "The node is preparing a day file", "节点正在生成日终文件"),
    ("LEVEL_REFUSED", "This needs a higher cluster level", "需要先提升集群功能级别"),
    ("METHOD_UNKNOWN", "The node's version is too old for this", "节点版本过低"),
    ("PERMISSION_DENIED", "Permission denied", "没有权限"),
    ("RATE_LIMITED", "Too many requests", "请求过于频繁"),
    ("NO_LEADER", "There is no leader", "没有主节点"),
    ("NOT_A_MEMBER", "The node is no member", "该节点不是集群成员"),
    ("PLACEMENT_UNREACHABLE", "The durability class cannot be reached", "无法达到持久化级别"),
    ("FENCED", "The node is fenced", "节点已隔离"),
    ("EPOCH_AHEAD", "The node has not heard of the takeover", "节点尚未获知灾备接管"),
    ("OVERLOADED", "The node is overloaded", "节点过载"),
    ("RECOVERING", "The node is recovering", "节点正在恢复"),
    ("SHUTTING_DOWN", "The node is stopping", "节点正在停止"),
    ("REPLICAS_DIFFER", "The replicas differ", "副本不一致"),
    ("STORAGE_FAILED", "The node's storage has failed", "节点存储故障"),
    ("DEADLINE_EXCEEDED", "The time limit has passed", "请求超时"),
];

/// What a reason means.
pub(crate) fn describe(lang: Lang, reason: &str) -> &str {
    let known = REASONS.iter().find(|(known, ..)| *known == reason);
    known.map_or(reason, |(_, english, chinese)| lang.t(english, chinese))
}

#[cfg(test)]
mod tests {
    use tercet_proto::reason::Reason;

    #[test]
    fn every_word_is_for_a_reason_that_exists() {
        for (name, ..) in super::REASONS {
            assert!(Reason::parse(name).is_some(), "{name}");
        }
    }
}
