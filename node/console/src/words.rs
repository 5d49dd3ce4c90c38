//! The two languages, and the words for what the cluster names by a code.
//!
//! Invariants: a label stands beside its translation where it is used; the nodes' messages are not translated; a code without a word is
//! shown as it is.

pub(crate) mod events;
pub(crate) mod reasons;

use tercet_proto::roles::GroupRole;
use tercet_proto::v1;

/// A language of the pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lang {
    English,
    Chinese,
}

/// How worrying something is. Amber and red always come with a word.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tone {
    Plain,
    Good,
    Warn,
    Bad,
}

impl Tone {
    pub(crate) const fn class(self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::Good => "good",
            Self::Warn => "warn",
            Self::Bad => "bad",
        }
    }
}

/// Formats one of two texts, by the language.
macro_rules! say {
    ($lang:expr, $english:literal, $chinese:literal) => {
        match $lang {
            $crate::words::Lang::English => format!($english),
            $crate::words::Lang::Chinese => format!($chinese),
        }
    };
}
pub(crate) use say;

impl Lang {
    /// The language that an address names, or else the browser's first.
    pub(crate) fn choose(named: &str, accept_language: &str) -> Self {
        let wanted = if named.is_empty() { accept_language } else { named };
        if wanted.starts_with("zh") { Self::Chinese } else { Self::English }
    }

    pub(crate) const fn code(self) -> &'static str {
        self.t("en", "zh")
    }

    /// Picks one of two texts.
    pub(crate) const fn t(self, english: &'static str, chinese: &'static str) -> &'static str {
        match self {
            Self::English => english,
            Self::Chinese => chinese,
        }
    }

    /// `a, b`
    pub(crate) fn list(self, names: &[String]) -> String {
        names.join(self.t(", ", "、"))
    }

    /// `a, b and c`
    pub(crate) fn all(self, names: &[String]) -> String {
        match names {
            [others @ .., last] if !others.is_empty() => {
                format!("{}{}{last}", self.list(others), self.t(" and ", " 和 "))
            }
            _ => names.concat(),
        }
    }

    /// `a or b`
    pub(crate) fn either(self, names: &[String]) -> String {
        names.join(self.t(" or ", " 或 "))
    }

    pub(crate) const fn class(self, class: v1::DurabilityClass) -> &'static str {
        match class {
            v1::DurabilityClass::Geo => self.t("geo", "异地级 (geo)"),
            _ => self.t("city", "同城级 (city)"),
        }
    }

    /// Empty for a change of an account, which names no role.
    pub(crate) const fn account_role(self, role: v1::account_rule::Role) -> &'static str {
        use v1::account_rule::Role;
        match role {
            Role::Unspecified => "",
            Role::Position => self.t("Position", "头寸账户"),
            Role::Customer => self.t("Customer", "客户账户"),
            Role::Settlement => self.t("Settlement", "结算账户"),
            Role::Transit => self.t("Transit", "过渡账户"),
            Role::Internal => self.t("Internal", "内部账户"),
        }
    }

    /// A node's role in a group.
    pub(crate) fn role(self, role: GroupRole) -> &'static str {
        match role {
            GroupRole::Leader => self.t("Leader", "主节点"),
            GroupRole::Follower => self.t("Follower", "从节点"),
            GroupRole::Candidate => self.t("Candidate", "候选节点"),
            GroupRole::Learner => self.t("Learner", "学习节点"),
            GroupRole::Stopped => self.t("Stopped", "已停止"),
            GroupRole::Removed => self.t("Removed", "已移除"),
            GroupRole::Quarantined => self.t("Quarantined", "检疫修复中"),
            GroupRole::Fenced => self.t("Fenced", "已隔离"),
        }
    }

    pub(crate) fn kind(self, entry: &v1::Entry) -> &'static str {
        use v1::entry::Kind;
        let is_return =
            entry.link.as_ref().is_some_and(|link| link.relation() == v1::link::Relation::Returns);
        match entry.kind() {
            Kind::Payment => self.t("Payment", "支付"),
            Kind::Adjustment => self.t("Adjustment", "调账"),
            Kind::Note => self.t("Note", "备注"),
            Kind::Reversal if is_return => self.t("Return", "退汇"),
            Kind::Reversal => self.t("Reversal", "冲正"),
            Kind::Cutoff => self.t("Cut-off", "日切"),
            Kind::Hold => self.t("Hold", "圈存"),
            Kind::Post => self.t("Hold posted", "圈存入账"),
            Kind::Void => self.t("Hold voided", "解圈"),
            Kind::Account => self.t("Account", "账户设置"),
            Kind::Session => self.t("Session end", "场次切换"),
            Kind::Settlement => self.t("Settlement", "轧差结算"),
            Kind::DaySeal => self.t("Day seal", "日终封账"),
            Kind::Amendment => self.t("Amendment", "账簿变更"),
            Kind::Unspecified => self.t("Unknown kind", "未知类型"),
        }
    }

    pub(crate) const fn stage(self, stage: v1::settlement::Stage) -> &'static str {
        match stage {
            v1::settlement::Stage::Final => self.t("settled", "已结算"),
            v1::settlement::Stage::Retracted => self.t("retracted", "已撤回"),
            v1::settlement::Stage::Corrected => self.t("corrected", "已更正"),
            _ => self.t("prepared", "待结算"),
        }
    }
}
